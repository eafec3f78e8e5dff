// File systems with quirks, for one process (LD_PRELOAD). See preload.rs.
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

// Each sync takes 400 ms longer while the file SLOW_SYNC exists.
static void delay(void) {
    const char *flag = getenv("SLOW_SYNC");
    if (flag && access(flag, F_OK) == 0) usleep(400000);
}

// The process is killed at the step with the number KILL_AT among those that it takes while the folder KILL_IN exists.
static void step(void) {
    static int steps;
    const char *folder = getenv("KILL_IN");
    if (folder && access(folder, F_OK) == 0 && __sync_add_and_fetch(&steps, 1) == atoi(getenv("KILL_AT"))) raise(SIGKILL);
}

int unlinkat(int dir, const char *path, int flags) { step(); return REAL(unlinkat)(dir, path, flags); }

// True for a file below the folder that the variable `folder_name` names, while the file that `flag_name` names exists.
static int is_affected(int file, const char *folder_name, const char *flag_name) {
    const char *folder = getenv(folder_name);
    const char *flag = getenv(flag_name);
    if (!folder || !flag || access(flag, F_OK) != 0) return 0;

    char link[32];
    char path[1024] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) < 0) return 0;
    return strncmp(path, folder, strlen(folder)) == 0 && path[strlen(folder)] == '/';
}

// True for a file below the folder FAIL_IN, while the file that the variable `flag_name` names exists. Then sets errno.
static int fails(int file, const char *flag_name, int error) {
    if (!is_affected(file, "FAIL_IN", flag_name)) return 0;
    errno = error;
    return 1;
}

// Returns true if the sync must fail. Below the folder HOLD_SYNCS_IN, it waits while the file HOLD_SYNCS exists.
static int begin_sync(int file) {
    step();
    delay();
    while (is_affected(file, "HOLD_SYNCS_IN", "HOLD_SYNCS")) usleep(10000);
    return fails(file, "FAIL_SYNCS", EIO);
}

int fsync(int file) { return begin_sync(file) ? -1 : REAL(fsync)(file); }
int fdatasync(int file) { return begin_sync(file) ? -1 : REAL(fdatasync)(file); }

// These use the system call, because signal handlers write, and must not call dlsym.
ssize_t write(int file, const void *bytes, size_t length) {
    return fails(file, "FAIL_WRITES", ENOSPC) ? -1 : syscall(SYS_write, file, bytes, length);
}

ssize_t pwrite64(int file, const void *bytes, size_t length, off64_t offset) {
    return fails(file, "FAIL_WRITES", ENOSPC) ? -1 : syscall(SYS_pwrite64, file, bytes, length, offset);
}

// Below the folder NFS_ROOT, a name that was missing stays so for 30 s, unless this process creates it.
enum { NAMES = 256 };
static struct { char path[1024]; time_t until; } missing[NAMES];
static unsigned next;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

static int is_missing(const char *path, int forget) {
    int found = 0;
    if (!path || !getenv("NFS_ROOT")) return 0;
    pthread_mutex_lock(&lock);
    for (int at = 0; at < NAMES; at++) {
        if (missing[at].until <= time(NULL)) continue;
        if (forget && strncmp(missing[at].path, path, strlen(missing[at].path)) == 0) missing[at].until = 0;
        found |= !forget && strcmp(missing[at].path, path) == 0;
    }
    pthread_mutex_unlock(&lock);
    if (found) errno = ENOENT;
    return found;
}

static void remember(const char *path, int has_failed) {
    const char *root = getenv("NFS_ROOT");
    if (!has_failed || errno != ENOENT || !root || !path || strncmp(path, root, strlen(root)) != 0) return;
    pthread_mutex_lock(&lock);
    strncpy(missing[next % NAMES].path, path, sizeof missing[0].path - 1);
    missing[next++ % NAMES].until = time(NULL) + 30;
    pthread_mutex_unlock(&lock);
    errno = ENOENT;
}

int statx(int dir, const char *path, int flags, unsigned mask, struct statx *found) {
    if (is_missing(path, 0)) return -1;
    int result = REAL(statx)(dir, path, flags, mask, found);
    remember(path, result != 0);
    return result;
}

// A listing of the folder HOLD_FOLDER waits while the file HOLD_WHILE exists.
static void hold(const char *path) {
    const char *folder = getenv("HOLD_FOLDER");
    if (!folder || strncmp(path, folder, strlen(folder)) != 0) return;
    while (access(getenv("HOLD_WHILE"), F_OK) == 0) usleep(10000);
}

DIR *opendir(const char *path) {
    hold(path);
    if (is_missing(path, 0)) return NULL;
    DIR *result = REAL(opendir)(path);
    remember(path, result == NULL);
    return result;
}

int mkdir(const char *path, mode_t mode) { step(); is_missing(path, 1); return REAL(mkdir)(path, mode); }
int rename(const char *from, const char *to) { step(); is_missing(to, 1); return REAL(rename)(from, to); }
