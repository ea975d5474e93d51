// Preloaded into a node: its reads of database files hang while the file named by HANG_READS_FILE exists.
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t pread(int fd, void *buffer, size_t count, off_t offset) {
    while (access(getenv("HANG_READS_FILE"), F_OK) == 0) {
        usleep(50000);
    }
    return syscall(SYS_pread64, fd, buffer, count, offset);
}

ssize_t pread64(int fd, void *buffer, size_t count, off64_t offset) __attribute__((alias("pread")));
