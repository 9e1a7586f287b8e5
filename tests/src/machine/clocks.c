// Clocks that are ahead or behind, and run too fast or too slowly.

constexpr int64_t SECOND = 1'000'000'000;

static int64_t nanoseconds(struct timespec time) { return time.tv_sec * SECOND + time.tv_nsec; }
static struct timespec timespec(int64_t time) { return (struct timespec){time / SECOND, time % SECOND}; }

static int64_t true_time(clockid_t clock) {
    struct timespec now;
    true_clock(clock, &now);
    return nanoseconds(now);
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
int gettimeofday(struct timeval *restrict now, void *restrict) {
    struct timespec time;
    clock_gettime(CLOCK_REALTIME, &time);
    *now = (struct timeval){time.tv_sec, time.tv_nsec / 1000};
    return 0;
}

// Tokio's timers wait here.
int epoll_wait(int poll, struct epoll_event *events, int count, int timeout_ms) {
    begin();
    return epoll_pwait(poll, events, count, timeout_ms > 0 ? (int)(timeout_ms / speed + 0.99) : timeout_ms, nullptr);
}

// Threads of Rust wait here, until a time of the monotonic clock.
long syscall(long number, ...) {
    begin();
    long arguments[6];
    va_list list;
    va_start(list);
    for (int index = 0; index < 6; index++) arguments[index] = va_arg(list, long);
    va_end(list);
    struct timespec deadline;
    if (number == SYS_futex && (int)arguments[1] == FUTEX_WAIT_BITSET_PRIVATE && arguments[3] != 0) {
        deadline = timespec(started + (nanoseconds(*(struct timespec *)arguments[3]) - started) / speed);
        arguments[3] = (long)&deadline;
    }
    return true_syscall(number, arguments[0], arguments[1], arguments[2], arguments[3], arguments[4], arguments[5]);
}
