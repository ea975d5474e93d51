/* Preloaded into a node to cut its power right after it removes a chosen file. Both files are in the directory POWER_CUT_DIR:
 *
 *   synced    gets a line "BYTES PATH" after every sync of a write-ahead log, so that the test can discard the rest
 *   trigger   holds "THREAD TEXT BYTES" while a cut is armed. The process is killed when a thread of that name ("*" for any) has unlinked an SST
 *             file of at least BYTES whose path contains TEXT. The file is renamed to "fired" first. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static int ends_with(const char *text, const char *end) {
  size_t length = strlen(text), end_length = strlen(end);
  return length >= end_length && strcmp(text + length - end_length, end) == 0;
}

static char *control_file(char path[PATH_MAX], const char *name) {
  snprintf(path, PATH_MAX, "%s/%s", getenv("POWER_CUT_DIR"), name);
  return path;
}

static int sync_and_record(long call, int file) {
  char link[32], path[PATH_MAX] = {0}, record[PATH_MAX];
  struct stat before;
  snprintf(link, sizeof link, "/proc/self/fd/%d", file);
  int is_log = readlink(link, path, sizeof path - 1) > 0 && ends_with(path, ".log") && fstat(file, &before) == 0;
  long failed = syscall(call, file);
  if (!failed && is_log) {
    int out = open(control_file(record, "synced"), O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0600);
    if (dprintf(out, "%lld %s\n", (long long)before.st_size, path) < 0) abort();
    close(out);
  }
  return failed;
}

int fsync(int file) { return sync_and_record(SYS_fsync, file); }

int fdatasync(int file) { return sync_and_record(SYS_fdatasync, file); }

static int is_armed_for(const char *path) {
  char trigger[PATH_MAX], thread[16], text[64], own[16] = {0};
  long long bytes_min;
  struct stat file;
  if (!ends_with(path, ".sst") || stat(path, &file) != 0) return 0;
  FILE *in = fopen(control_file(trigger, "trigger"), "re");
  if (!in) return 0;
  int fields = fscanf(in, "%15s %63s %lld", thread, text, &bytes_min);
  fclose(in);
  prctl(PR_GET_NAME, own);
  return fields == 3 && (strcmp(thread, "*") == 0 || strcmp(thread, own) == 0) && strstr(path, text) && file.st_size >= bytes_min;
}

int unlink(const char *path) {
  char trigger[PATH_MAX], fired[PATH_MAX];
  int is_armed = is_armed_for(path);
  long failed = syscall(SYS_unlinkat, AT_FDCWD, path, 0);
  if (!failed && is_armed) {
    rename(control_file(trigger, "trigger"), control_file(fired, "fired"));
    kill(getpid(), SIGKILL);
  }
  return failed;
}
