// The start of the preloaded library: the settings, which the test changes in the file TEST_MACHINE while the daemon
// runs. machine.rs appends the other files to this one.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

// The variants of `Setting` in machine.rs, and then the fields that disk.rs writes.
static volatile struct {
    int64_t clock_ahead_s, clock_speed_percent, is_disk_full, is_disk_hung, wal_bytes_max, bad_inode, bad_sector;
    int64_t unsynced_inode, unsynced_offset;
    struct plan {
        int error, operations, skip, is_lasting, is_short, includes_database;
        int hits, is_first_sync, has_failed_final_sync;
    } plan;
} *machine;
static volatile struct plan *plan;
static const char *directory;
// The speed at the start of the process holds until it exits, so that the monotonic clock never goes back.
static double speed;
static int64_t started;
static int (*true_clock)(clockid_t, struct timespec *);
static long (*true_syscall)(long, ...);
static int64_t true_time(clockid_t clock);

// Other libraries can call this one before its constructor has run.
[[gnu::constructor]] static void begin() {
    if (machine != nullptr) return;
    true_clock = dlsym(RTLD_NEXT, "clock_gettime");
    true_syscall = dlsym(RTLD_NEXT, "syscall");
    int file = (int)true_syscall(SYS_openat, AT_FDCWD, getenv("TEST_MACHINE"), O_RDWR);
    machine = mmap(nullptr, sizeof *machine, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (machine == MAP_FAILED) abort();
    close(file);
    plan = &machine->plan;
    directory = getenv("TEST_DISK_DIR");
    speed = machine->clock_speed_percent / 100.0;
    started = true_time(CLOCK_MONOTONIC);
}
