/* A disk that is full or hung, or that fails the n-th file operation below TEST_DISK_DIR. */

enum operation { OPEN, CREATE, READ, WRITE, SYNC, RENAME, REMOVE };

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

static bool is_database(const char *path) { return strstr(path, "/database/log") || strstr(path, "/state/state-"); }

/* A run of the same operation on the same file counts as two opportunities at most. */
static bool is_due(enum operation operation, const char *path) {
    static char last_path[4096];
    static int last_operation, run;
    if (plan->hits > 0) return plan->is_lasting && plan->is_first_sync == (operation == SYNC);
    run = last_operation == (int)operation && strcmp(last_path, path) == 0 ? run + 1 : 1;
    last_operation = operation;
    snprintf(last_path, sizeof last_path, "%s", path);
    if (run > 2 || plan->skip-- > 0) return false;
    plan->is_first_sync = operation == SYNC;
    return true;
}

static bool fails(enum operation operation, const char *path) {
    begin();
    if (plan->error == 0 || !(plan->operations >> operation & 1)) return false;
    if (strncmp(path, directory, strlen(directory)) != 0) return false;
    if (is_database(path) && !plan->includes_database) return false;
    /* A file that exists cannot be reported as missing to a reader: it would rightly conclude that there is none. */
    if (plan->error == ENOENT && operation == OPEN) return false;
    pthread_mutex_lock(&lock);
    bool is_hit = is_due(operation, path);
    plan->hits += is_hit;
    pthread_mutex_unlock(&lock);
    if (is_hit) errno = plan->error;
    return is_hit;
}

static const char *resolve(int file, char path[static 4096]) {
    char link[64];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t length = readlink(link, path, 4095);
    path[length > 0 ? length : 0] = 0;
    return path;
}

static const char *path_of(int file, char path[static 4096]) {
    path[0] = 0;
    begin();
    return plan->error == 0 && machine->wal_bytes_max == 0 ? path : resolve(file, path);
}

static bool file_fails(enum operation operation, int file) {
    char path[4096];
    return fails(operation, path_of(file, path));
}

static int open_file(const char *path, int flags, va_list rest) {
    int mode = flags & O_CREAT || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(rest, int) : 0;
    return fails(flags & O_CREAT ? CREATE : OPEN, path) ? -1 : (int)syscall(SYS_openat, AT_FDCWD, path, flags, mode);
}

#define OPEN_AS(name) \
    int name(const char *path, int flags, ...) { \
        va_list rest; \
        va_start(rest); \
        int file = open_file(path, flags, rest); \
        va_end(rest); \
        return file; \
    }
OPEN_AS(open)
OPEN_AS(open64)

ssize_t read(int file, void *bytes, size_t count) {
    return file_fails(READ, file) ? -1 : syscall(SYS_read, file, bytes, count);
}

ssize_t pread64(int file, void *bytes, size_t count, off64_t offset) {
    struct stat status;
    begin();
    if (offset > 0 && offset == machine->bad_sector && fstat(file, &status) == 0 &&
        (int64_t)status.st_ino == machine->bad_inode) {
        errno = EIO;
        return -1;
    }
    return file_fails(READ, file) ? -1 : syscall(SYS_pread64, file, bytes, count, offset);
}

/* A full disk also rejects overwrites, as file systems with copy on write do. The daemon's log is on another disk. */
static bool lacks_space(int file, off64_t end) {
    char path[4096];
    struct stat status;
    begin();
    int64_t limit = machine->wal_bytes_max;
    bool is_full = machine->is_disk_full ? file != STDERR_FILENO && fstat(file, &status) == 0 && S_ISREG(status.st_mode)
                                         : limit > 0 && end > limit && strstr(path_of(file, path), ".db-wal");
    if (is_full) errno = ENOSPC;
    return is_full;
}

ssize_t write(int file, const void *bytes, size_t count) {
    if (lacks_space(file, 0)) return -1;
    if (!file_fails(WRITE, file)) return syscall(SYS_write, file, bytes, count);
    return plan->is_short && count > 1 ? syscall(SYS_write, file, bytes, count / 2) : -1;
}

/* Records where the part of the state's write-ahead log starts that a power loss can take. A write at a multiple of
   1 MiB is the header, or repeats synced data at startup. */
static void note_unsynced(int file, off64_t offset) {
    char path[4096];
    struct stat status;
    if (machine->unsynced_inode == 0 || offset % (1 << 20) == 0 || fstat(file, &status) != 0) return;
    if ((int64_t)status.st_ino != machine->unsynced_inode) {
        if (!strstr(resolve(file, path), "/database/state/state-") || !strstr(path, ".db-wal")) return;
        machine->unsynced_offset = 0;
        machine->unsynced_inode = status.st_ino;
    }
    if (machine->unsynced_offset == 0 || offset < machine->unsynced_offset) machine->unsynced_offset = offset;
}

ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t offset) {
    if (lacks_space(file, offset + count)) return -1;
    note_unsynced(file, offset);
    if (!file_fails(WRITE, file)) return syscall(SYS_pwrite64, file, bytes, count, offset);
    return plan->is_short && count > 1 ? syscall(SYS_pwrite64, file, bytes, count / 2, offset) : -1;
}

ssize_t pwrite(int file, const void *bytes, size_t count, off_t offset) { return pwrite64(file, bytes, count, offset); }

/* A failed sync of a temporary file drops its pages, so that the file is corrupt if it is used all the same. */
static int sync_file(long call, int file) {
    char path[4096];
    struct stat status;
    begin();
    while (machine->is_disk_hung) usleep(10000);
    if (fstat(file, &status) == 0 && (int64_t)status.st_ino == machine->unsynced_inode) machine->unsynced_offset = 0;
    if (!fails(SYNC, path_of(file, path))) return (int)syscall(call, file);
    int error = errno;
    const char *name = strrchr(path, '/') + 1;
    if (name[0] == '.' || strncmp(name, "snapshot-", 9) == 0) {
        if (fstat(file, &status) != 0 || truncate(path, 0) != 0 || truncate(path, status.st_size) != 0) perror(path);
    } else if (is_database(path) || strstr(path, "/state/restore-") || strcmp(name, "state") == 0) {
        plan->has_failed_final_sync = 1;
    }
    errno = error;
    return -1;
}

int fsync(int file) { return sync_file(SYS_fsync, file); }
int fdatasync(int file) { return sync_file(SYS_fdatasync, file); }

/* Only a call that waits reports lost pages. */
int sync_file_range(int file, off64_t, off64_t, unsigned flags) {
    return flags & SYNC_FILE_RANGE_WAIT_BEFORE ? fdatasync(file) : -file_fails(WRITE, file);
}

int rename(const char *from, const char *to) {
    return fails(RENAME, from) ? -1 : (int)syscall(SYS_renameat2, AT_FDCWD, from, AT_FDCWD, to, 0);
}

int unlink(const char *path) { return fails(REMOVE, path) ? -1 : (int)syscall(SYS_unlinkat, AT_FDCWD, path, 0); }
