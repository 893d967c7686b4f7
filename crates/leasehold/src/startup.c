/* Records whether this process started with SIGPIPE ignored, as systemd services do. The Rust runtime always ignores
 * SIGPIPE before `main`, but a command that runs under a lock should inherit the original disposition. */

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

__attribute__((constructor)) static void note_sigpipe(void) {
  struct sigaction found;
  if (sigaction(SIGPIPE, NULL, &found) == 0 && found.sa_handler == SIG_IGN) {
    setenv("LEASEHOLD_IGNORES_SIGPIPE", "1", 1);
  } else {
    unsetenv("LEASEHOLD_IGNORES_SIGPIPE");
  }
}

#if !defined(__linux__) || defined(POSIX_FALLBACKS)
/* Records all ignored signals, as a mask like SigIgn in Linux's /proc/self/status. */
__attribute__((constructor)) static void record_ignored_signals(void) {
  unsigned long mask = 0;
  for (int number = 1; number < 32; number++) {
    struct sigaction found;
    if (sigaction(number, NULL, &found) == 0 && found.sa_handler == SIG_IGN) {
      mask |= 1UL << (number - 1);
    }
  }
  char text[24];
  snprintf(text, sizeof text, "%lu", mask);
  setenv("LEASEHOLD_IGNORED_SIGNALS", text, 1);
}
#endif
