// Preloaded, it kills a process for the system calls that systemd's `SystemCallFilter=~@resources` denies.
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stddef.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/syscall.h>

#define DENY(number) BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, number, 0, 1), BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_KILL_PROCESS)

__attribute__((constructor)) static void install(void) {
  struct sock_filter filter[] = {
      BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
      DENY(getenv("ALLOW_SCHED_SETATTR") ? SYS_mbind : SYS_sched_setattr),
      DENY(SYS_ioprio_set),
      DENY(SYS_mbind),
      DENY(SYS_migrate_pages),
      DENY(SYS_move_pages),
      DENY(SYS_sched_setaffinity),
      DENY(SYS_sched_setparam),
      DENY(SYS_sched_setscheduler),
      DENY(SYS_set_mempolicy),
      DENY(SYS_setpriority),
      DENY(SYS_setrlimit),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
  };
  struct sock_fprog program = {sizeof filter / sizeof *filter, filter};
  if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program)) abort();
}
