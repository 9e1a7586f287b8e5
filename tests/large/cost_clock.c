/* Preloaded into the members of cost.py: a clock that only that script advances, through the file CLOCK_FILE. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>

/* Times are in nanoseconds. `activity` changes while a member works. */
static volatile struct { long elapsed, monotonic_start, realtime_start, activity; } *shared;
static volatile long yielded;

[[gnu::constructor]] static void attach() {
    shared = mmap(nullptr, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, open(getenv("CLOCK_FILE"), O_RDWR), 0);
    if (shared == MAP_FAILED) abort();
}

/* A system call that bypasses the C library, whose calls the script counts. */
static inline long raw(long number, long a, long b, long c, long d) {
#ifdef __x86_64__
    register long r10 __asm__("r10") = d, r8 __asm__("r8") = 0;
    __asm__ volatile("syscall" : "+a"(number) : "D"(a), "S"(b), "d"(c), "r"(r10), "r"(r8) : "rcx", "r11", "memory");
    return number;
#else
    register long x8 __asm__("x8") = number, x0 __asm__("x0") = a, x1 __asm__("x1") = b;
    register long x2 __asm__("x2") = c, x3 __asm__("x3") = d, x4 __asm__("x4") = 0;
    __asm__ volatile("svc 0" : "+r"(x0) : "r"(x8), "r"(x1), "r"(x2), "r"(x3), "r"(x4) : "memory");
    return x0;
#endif
}

int clock_gettime(clockid_t id, struct timespec *time) {
    if (!shared || (id != CLOCK_REALTIME && id != CLOCK_MONOTONIC && id != CLOCK_BOOTTIME))
        return raw(SYS_clock_gettime, id, (long)time, 0, 0) ? -1 : 0;
    long now = shared->elapsed + yielded + (id == CLOCK_REALTIME ? shared->realtime_start : shared->monotonic_start);
    shared->activity++;
    time->tv_sec = now / 1000000000;
    time->tv_nsec = now % 1000000000;
    return 0;
}

/* Waits in short real steps until the timeout has passed on the script's clock. */
int epoll_wait(int poll, struct epoll_event *events, int most, int ms) {
    long until = shared->elapsed + ms * 1000000L, ready;
    do ready = raw(SYS_epoll_pwait, poll, (long)events, most, ms <= 0 ? ms : until - shared->elapsed <= 3000000 ? 2 : 20);
    while (ready <= 0 && (ms < 0 || shared->elapsed < until));
    shared->activity++;
    return ready < 0 ? 0 : ready;
}

/* A loop that yields until a deadline has to finish too. */
int sched_yield() {
    yielded += 25000;
    return raw(SYS_sched_yield, 0, 0, 0, 0);
}
