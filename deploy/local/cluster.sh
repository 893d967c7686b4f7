#!/usr/bin/env bash
# A Leasehold cluster of real processes on this machine, for experiments and fault injection. `cluster.sh help` lists
# its verbs and variables. The binary does the work: this script only finds it, and the cluster's directory.
set -euo pipefail

. "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/lib/binary.sh"
export LEASEHOLD_LOCAL_DIR=${LEASEHOLD_LOCAL_DIR:-$(default_dir)}

[[ $* != *$'\r' ]] || { echo "cluster.sh: the calling script has Windows line ends: convert it with dos2unix" >&2; exit 64; }

has_verbs() { "$1" local-cluster --help >/dev/null 2>&1; }

bin=$(binary)
if ! has_verbs "$bin"; then
    # The nodes may run an older release, as in the rehearsal of an upgrade.
    bin=$(LEASEHOLD_BIN='' binary)
    has_verbs "$bin" || { echo "cluster.sh: $bin is older than this script: build or install it again" >&2; exit 1; }
fi
exec "$bin" local-cluster "$@"
