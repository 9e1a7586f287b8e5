// Preloaded into a daemon, this library gives it the clocks and the disk that the file TEST_MACHINE describes.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000

// The test changes this file while the daemon runs.
static const volatile struct {
    int64_t clock_ahead_s, clock_speed_percent, is_disk_full;
} *machine;
// The speed at the start of the process holds until its end, so that the monotonic clock never goes back.
static double speed;
static int64_t started;
static int (*true_clock)(clockid_t, struct timespec *);
static long (*true_syscall)(long, ...);

static int64_t nanoseconds(struct timespec time) { return time.tv_sec * (int64_t)SECOND + time.tv_nsec; }
static struct timespec timespec(int64_t time) { return (struct timespec){time / SECOND, time % SECOND}; }

static int64_t true_time(clockid_t clock) {
    struct timespec now;
    true_clock(clock, &now);
    return nanoseconds(now);
}

// Other libraries can call this one before its constructor has run.
__attribute__((constructor)) static void begin(void) {
    if (machine != NULL) return;
    true_clock = dlsym(RTLD_NEXT, "clock_gettime");
    true_syscall = dlsym(RTLD_NEXT, "syscall");
    int file = open(getenv("TEST_MACHINE"), O_RDONLY);
    machine = mmap(NULL, sizeof *machine, PROT_READ, MAP_SHARED, file, 0);
    close(file);
    speed = machine->clock_speed_percent / 100.0;
    started = true_time(CLOCK_MONOTONIC);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    begin();
    if (clock != CLOCK_MONOTONIC && clock != CLOCK_REALTIME) return true_clock(clock, now);
    int64_t running = true_time(CLOCK_MONOTONIC) - started, counted = running * speed;
    int64_t wall = true_time(CLOCK_REALTIME) + counted - running + machine->clock_ahead_s * SECOND;
    *now = timespec(clock == CLOCK_MONOTONIC ? started + counted : wall);
    return 0;
}

// SQLite reads the time here.
int gettimeofday(struct timeval *restrict now, void *restrict zone) {
    struct timespec time;
    clock_gettime(CLOCK_REALTIME, &time);
    *now = (struct timeval){time.tv_sec, time.tv_nsec / 1000};
    return 0;
}

// Tokio's timers wait here.
int epoll_wait(int poll, struct epoll_event *events, int count, int timeout_ms) {
    begin();
    return epoll_pwait(poll, events, count, timeout_ms > 0 ? (int)(timeout_ms / speed + 0.99) : timeout_ms, NULL);
}

// Threads of Rust wait here, until a time of the monotonic clock.
long syscall(long number, ...) {
    begin();
    long arguments[6];
    va_list list;
    va_start(list, number);
    for (int index = 0; index < 6; index++) arguments[index] = va_arg(list, long);
    va_end(list);
    struct timespec deadline;
    if (number == SYS_futex && (int)arguments[1] == FUTEX_WAIT_BITSET_PRIVATE && arguments[3] != 0) {
        deadline = timespec(started + (nanoseconds(*(struct timespec *)arguments[3]) - started) / speed);
        arguments[3] = (long)&deadline;
    }
    return true_syscall(number, arguments[0], arguments[1], arguments[2], arguments[3], arguments[4], arguments[5]);
}

// A full disk refuses also to overwrite, as file systems with copy on write do. The log of the daemon is elsewhere.
static int has_no_room(int file) {
    begin();
    struct stat status;
    if (!machine->is_disk_full || file == STDERR_FILENO || fstat(file, &status) || !S_ISREG(status.st_mode)) return 0;
    errno = ENOSPC;
    return 1;
}

ssize_t write(int file, const void *bytes, size_t count) {
    return has_no_room(file) ? -1 : true_syscall(SYS_write, file, bytes, count);
}

ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t offset) {
    return has_no_room(file) ? -1 : true_syscall(SYS_pwrite64, file, bytes, count, offset);
}

ssize_t pwrite(int file, const void *bytes, size_t count, off_t offset) { return pwrite64(file, bytes, count, offset); }
