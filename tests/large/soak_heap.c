// Preloaded by soak.py. Writes the bytes that glibc's allocator has in use, and those that it keeps free, to the file
// $SOAK_HEAP every ten seconds. Their difference tells a leak from fragmentation.
#include <fcntl.h>
#include <malloc.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static void *report(void *path) {
    sigset_t all;
    sigfillset(&all);
    pthread_sigmask(SIG_BLOCK, &all, nullptr);
    int file = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    for (;; sleep(10)) {
        struct mallinfo2 heap = mallinfo2();
        char line[64];
        int length = snprintf(line, sizeof line, "%20zu %20zu\n", heap.uordblks + heap.hblkhd, heap.fordblks);
        if (pwrite(file, line, length, 0) != length) return nullptr;
    }
}

[[gnu::constructor]] static void start() {
    pthread_t thread;
    char *path = getenv("SOAK_HEAP");
    if (path) pthread_create(&thread, nullptr, report, path);
}
