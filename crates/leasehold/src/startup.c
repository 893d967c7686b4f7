/* Code that runs before the Rust runtime starts. */

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

/* Records whether this process started with SIGPIPE ignored, as systemd services do. The Rust runtime always ignores
 * SIGPIPE before `main`, but a command that runs under a lock should inherit the original disposition. */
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

#if defined(STATIC_LIBC) && defined(__GLIBC__)
#include <nss.h>
#include <string.h>

#if !__GLIBC_PREREQ(2, 34)
#error "a static build needs glibc 2.34 or later, which resolves host names without loading modules"
#endif

/* Restricts host lookups to the two services that are built into glibc, in the order of nsswitch.conf. For any other
 * service, such as mDNS, glibc would load a module of the machine. That module belongs to another version of glibc, and
 * can crash a static program. */
__attribute__((constructor)) static void use_builtin_host_lookups(void) {
  const char *services = "files dns";
  FILE *settings = fopen("/etc/nsswitch.conf", "re");
  if (settings != NULL) {
    char line[1024], listed[1024];
    while (fgets(line, sizeof line, settings) != NULL) {
      if (sscanf(line, " hosts:%1023[^#]", listed) == 1) {
        const char *service = strtok(listed, " \t\r\n");
        while (service != NULL && strcmp(service, "files") != 0 && strcmp(service, "dns") != 0) {
          service = strtok(NULL, " \t\r\n");
        }
        services = service != NULL && strcmp(service, "dns") == 0 ? "dns files" : "files dns";
      }
    }
    fclose(settings);
  }
  __nss_configure_lookup("hosts", services);
}
#endif
