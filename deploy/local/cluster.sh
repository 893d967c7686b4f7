#!/usr/bin/env bash
# A Leasehold cluster of real processes on this machine, for experiments and fault injection. `cluster.sh help` lists
# its verbs and variables. The binary does the work: this script only finds it, and the cluster's directory.
set -euo pipefail

. "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/lib/binary.sh"
export LEASEHOLD_LOCAL_DIR=${LEASEHOLD_LOCAL_DIR:-$(default_dir)}

[[ $* != *$'\r' ]] || { echo "cluster.sh: the calling script has Windows line ends: convert it with dos2unix" >&2; exit 64; }

bin=$(launcher)
exec "$bin" local-cluster "$@"
