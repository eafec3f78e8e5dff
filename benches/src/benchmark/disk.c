/*
 * A model of a cloud volume, loaded with LD_PRELOAD. All files of the process share one volume. `disk.rs` compiles this file,
 * and defines IOPS, BYTES_PER_SECOND and LATENCY_NS.
 *
 * Writes pass through, and mark their pages as dirty. A sync does not reach the real disk. It sleeps for as long as the volume
 * would need: one I/O for each run of adjacent dirty pages of that file. Reads, and writes that are never synced, cost nothing.
 *
 * Only calls through the C library are seen: no raw system calls, io_uring or mapped files.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

_Static_assert(sizeof(long) == 8, "the system calls below pass an offset in one register");

#define NS_PER_SECOND INT64_C(1000000000)

enum {
    PAGE_BYTES = 4096,
    /* 256 KiB, the largest I/O of an EBS volume. */
    IO_PAGES_MAX = 64,
    /* I/Os of one sync that are queued at once. Another sync waits only for these. */
    QUEUE_DEPTH = 32,
    /* Size of the hash table of files. */
    SLOTS = 4096,
    /* Files with dirty pages. The process aborts beyond that, because its figures would be wrong. */
    FILES_MAX = 1 << 20,
};

/* The layout of the file that DISK_MODEL_COUNTERS names. `disk.rs` reads it. */
struct counters {
    _Atomic uint64_t fsyncs, pages, ios;
};

/* The dirty pages belong to the inode, because a file may be synced through another descriptor. */
struct file {
    dev_t device;
    ino_t inode;
    /* One bit for each page. */
    uint64_t *dirty;
    size_t words;
    struct file *next;
};

struct slot {
    pthread_mutex_t files_lock;
    struct file *files;
    /* Held during a sync: a second sync of the file must also wait for the pages that the first one has taken. */
    pthread_mutex_t sync_lock;
};

/* The progress of one sync. It submits half a queue at a time, so the volume stays busy while the thread sleeps. */
struct sync {
    /* The model's clock. A thread that wakes up late does not slow down the volume. */
    int64_t now;
    /* I/Os that are not submitted yet, and the time for which they will occupy the volume. */
    int batch_ios;
    int64_t batch_ns;
    /* Time at which the volume finishes the submitted I/Os. */
    int64_t done_at;
};

/* A mutex of all zeros is unlocked, in glibc and in musl. */
static struct slot slots[SLOTS];
static atomic_int file_count;
static struct counters *counters;

static pthread_mutex_t volume_lock = PTHREAD_MUTEX_INITIALIZER;
static int64_t volume_free_at;

/* Uses the system call, because `write` below may be the caller. */
static _Noreturn void fail(const char *message) {
    syscall(SYS_write, STDERR_FILENO, message, strlen(message));
    abort();
}

__attribute__((constructor)) static void map_counters(void) {
    const char *path = getenv("DISK_MODEL_COUNTERS");
    int fd = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    counters = mmap(NULL, sizeof *counters, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (counters == MAP_FAILED) fail("disk model: cannot map the file DISK_MODEL_COUNTERS\n");
    close(fd);
}

static int64_t max(int64_t a, int64_t b) { return a > b ? a : b; }

static struct slot *slot_of(const struct stat *status) { return &slots[status->st_ino % SLOTS]; }

/* Returns the link that points to the file, or the null link at the end of the list. Needs `files_lock`. */
static struct file **find(const struct stat *status) {
    struct file **link = &slot_of(status)->files;
    while (*link && ((*link)->inode != status->st_ino || (*link)->device != status->st_dev)) link = &(*link)->next;
    return link;
}

static struct file *new_file(const struct stat *status) {
    struct file *file = calloc(1, sizeof *file);
    if (!file || ++file_count > FILES_MAX) fail("disk model: too many files with dirty pages\n");

    file->device = status->st_dev;
    file->inode = status->st_ino;
    return file;
}

static void grow_bitmap(struct file *file, size_t words) {
    file->dirty = realloc(file->dirty, words * sizeof *file->dirty);
    if (!file->dirty) fail("disk model: out of memory\n");

    memset(file->dirty + file->words, 0, (words - file->words) * sizeof *file->dirty);
    file->words = words;
}

/* Marks the pages of a finished write, and returns `written`. An offset of -1 means that it ended at the file position. */
static ssize_t mark_dirty(int fd, off_t offset, ssize_t written) {
    struct stat status;
    if (written <= 0 || fstat(fd, &status) != 0 || !S_ISREG(status.st_mode)) return written;

    if (offset < 0) offset = max(0, lseek(fd, 0, SEEK_CUR) - written);
    size_t first_page = offset / PAGE_BYTES;
    size_t last_page = (offset + written - 1) / PAGE_BYTES;

    pthread_mutex_lock(&slot_of(&status)->files_lock);
    struct file **link = find(&status);
    if (!*link) *link = new_file(&status);
    struct file *file = *link;
    if (last_page / 64 >= file->words) grow_bitmap(file, 2 * (last_page / 64 + 1));
    for (size_t page = first_page; page <= last_page; page++) file->dirty[page / 64] |= UINT64_C(1) << page % 64;
    pthread_mutex_unlock(&slot_of(&status)->files_lock);
    return written;
}

/* Removes the file from the table, so that later writes belong to the next sync. Returns NULL if it is clean. */
static struct file *take_dirty(const struct stat *status) {
    pthread_mutex_lock(&slot_of(status)->files_lock);
    struct file **link = find(status);
    struct file *file = *link;
    if (file) {
        *link = file->next;
        file_count--;
    }
    pthread_mutex_unlock(&slot_of(status)->files_lock);
    return file;
}

static int64_t monotonic_ns(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * NS_PER_SECOND + time.tv_nsec;
}

static void sleep_until(int64_t ns) {
    struct timespec time = {ns / NS_PER_SECOND, ns % NS_PER_SECOND};
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &time, NULL) == EINTR) {}
}

/* Queues the batch behind all I/Os of the volume, and waits for the previous batch of this sync. */
static void submit(struct sync *sync) {
    int64_t previous_done_at = sync->done_at;

    pthread_mutex_lock(&volume_lock);
    volume_free_at = max(volume_free_at, sync->now) + sync->batch_ns;
    sync->done_at = volume_free_at;
    pthread_mutex_unlock(&volume_lock);

    counters->ios += sync->batch_ios;
    sync->batch_ios = 0;
    sync->batch_ns = 0;

    if (previous_done_at > sync->now) {
        sleep_until(previous_done_at);
        sync->now = previous_done_at;
    }
}

static void add_io(struct sync *sync, int64_t pages) {
    if (sync->batch_ios == QUEUE_DEPTH / 2) submit(sync);

    counters->pages += pages;
    sync->batch_ios++;
    sync->batch_ns += max(NS_PER_SECOND / IOPS, pages * PAGE_BYTES * NS_PER_SECOND / BYTES_PER_SECOND);
}

/* Pages beyond `size` are ignored: they were truncated, or belong to a deleted file that had the same inode. */
static void add_dirty_runs(struct sync *sync, const struct file *file, off_t size) {
    size_t file_pages = (size + PAGE_BYTES - 1) / PAGE_BYTES;
    size_t run_start = 0;
    size_t run_pages = 0;

    for (size_t word = 0; word < file->words; word++) {
        for (uint64_t bits = file->dirty[word]; bits; bits &= bits - 1) {
            size_t page = word * 64 + __builtin_ctzll(bits);
            if (page >= file_pages) break;

            int extends_run = page == run_start + run_pages && run_pages < IO_PAGES_MAX;
            if (!extends_run) {
                if (run_pages) add_io(sync, run_pages);
                run_start = page;
                run_pages = 0;
            }
            run_pages++;
        }
    }
    if (run_pages) add_io(sync, run_pages);
}

int fsync(int fd) {
    struct stat status;
    if (fstat(fd, &status) != 0) return -1;
    counters->fsyncs++;

    pthread_mutex_lock(&slot_of(&status)->sync_lock);
    struct file *file = take_dirty(&status);
    struct sync sync = {.now = monotonic_ns()};
    if (file) {
        /* The file may have grown while this thread waited for the lock. */
        fstat(fd, &status);
        add_dirty_runs(&sync, file, status.st_size);
        free(file->dirty);
        free(file);
    }

    /* The sync of a directory or of a clean file still costs a journal commit or a cache flush. */
    if (sync.batch_ios == 0) add_io(&sync, 0);
    submit(&sync);
    sleep_until(sync.done_at + LATENCY_NS);
    pthread_mutex_unlock(&slot_of(&status)->sync_lock);
    return 0;
}

int fdatasync(int fd) { return fsync(fd); }

ssize_t write(int fd, const void *data, size_t bytes) { return mark_dirty(fd, -1, syscall(SYS_write, fd, data, bytes)); }

ssize_t writev(int fd, const struct iovec *parts, int count) {
    return mark_dirty(fd, -1, syscall(SYS_writev, fd, parts, count));
}

ssize_t pwrite(int fd, const void *data, size_t bytes, off_t offset) {
    return mark_dirty(fd, offset, syscall(SYS_pwrite64, fd, data, bytes, offset));
}

ssize_t pwritev(int fd, const struct iovec *parts, int count, off_t offset) {
    return mark_dirty(fd, offset, syscall(SYS_pwritev, fd, parts, count, offset, 0));
}

#ifdef __GLIBC__
ssize_t pwrite64(int fd, const void *data, size_t bytes, off64_t offset) { return pwrite(fd, data, bytes, offset); }

ssize_t pwritev64(int fd, const struct iovec *parts, int count, off64_t offset) { return pwritev(fd, parts, count, offset); }
#endif
