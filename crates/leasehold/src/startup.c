/* Records whether this process started with SIGPIPE ignored, as systemd services do. The Rust runtime always ignores
 * SIGPIPE before `main`, but a command that runs under a lock should inherit the original disposition. */

#include <signal.h>
#include <stdlib.h>

__attribute__((constructor)) static void note_sigpipe(void) {
  struct sigaction found;
  if (sigaction(SIGPIPE, NULL, &found) == 0 && found.sa_handler == SIG_IGN) {
    setenv("LEASEHOLD_IGNORES_SIGPIPE", "1", 1);
  } else {
    unsetenv("LEASEHOLD_IGNORES_SIGPIPE");
  }
}
