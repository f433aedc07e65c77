#!/usr/bin/env bash
# The ensemble of real processes: basics, sessions, random faults and a rolling replacement, over the mixes of ringkeeper and Apache.
#
#   tests/ensemble/run.sh                    every mix: about half an hour
#   tests/ensemble/run.sh --matrix short     one ensemble of each sort: five minutes and the seconds of faults
#   tests/ensemble/run.sh --seconds 300      so many seconds of faults on three ringkeepers (default 300; mixed ensembles get a fifth)
#   tests/ensemble/run.sh --matrix apache    the same harness with Apache alone: what the harness itself is worth
#   tests/ensemble/run.sh --parts faults     only these parts (loopback, basics, faults, rolling, epochs; several with commas)
#   tests/ensemble/run.sh --seed N           faults from this seed (default 20260725); `random` draws one
#   tests/ensemble/run.sh --znodes N         for the rolling replacement (default 20000)
#
# Takes the binary from RINGKEEPER_BIN (default target/release/ringkeeper), and the recorder that belongs to it
# (cargo build --example recorder). The part `loopback` needs no recorder, no root and no namespaces, and is the same for every user.
# Speed is judged only with RINGKEEPER_FIGURES=1. Every case runs, even after a failure; the last line counts those that were asked for:
#   ensemble: N passed, M failed, K skipped; PARTS
set -uo pipefail
cd "$(dirname "$0")/../.."
seconds=300 matrix=all seed=20260725 znodes=20000 parts=loopback,basics,faults,rolling,epochs
while [ $# -gt 0 ]; do
    case $1 in
    --seconds) seconds=$2 ;;
    --matrix) matrix=$2 ;;
    --seed) seed=$2 ;;
    --znodes) znodes=$2 ;;
    --parts) parts=$2 ;;
    *) echo "unknown option $1" >&2; exit 2 ;;
    esac
    shift 2
done
[ "$seed" != random ] || seed=$RANDOM$RANDOM
[[ $parts =~ ^(loopback|basics|faults|rolling|epochs)(,(loopback|basics|faults|rolling|epochs))*$ ]] || { echo "--parts loopback, basics, faults, rolling, epochs" >&2; exit 2; }
case $matrix in all | short | apache) ;; *) echo "--matrix all, short or apache" >&2; exit 2 ;; esac
log=$(mktemp)
trap 'rm -f "$log"' EXIT
passed=0 failed=0 skipped=0
failures=()

# part NAME PROGRAM ARGUMENTS...: passed only if it returns 0 and gives its verdict line. What it tells as skipped is counted apart.
part() {
    local name=$1 program=$2 code=0 skips
    [[ ,$parts, == *,$name,* ]] || return 0
    shift 2
    printf '\n--- %s %s\n' "$program" "$*"
    python3 "tests/ensemble/$program.py" "$@" 2>&1 | tee "$log" || code=$?
    skips=$(grep -ac '^SKIPPED: ' "$log")
    skipped=$((skipped + skips))
    if [ "$code" -eq 0 ] && grep -aq "^$program: .*;\|^$program: .* passed" "$log"; then
        passed=$((passed + 1))
    elif [ "$code" -ne 0 ] || [ "$skips" -eq 0 ]; then
        failed=$((failed + 1))
        failures+=("python3 tests/ensemble/$program.py $*"$'\n'"$(tail -n 16 "$log" | cut -c -400 | sed 's/^/    /')")
    fi
}

tests/lib/apache.sh debian venv jars39 || { echo "ensemble: 0 passed, 1 failed; Apache and kazoo could not be installed"; exit 1; }
part faults judge_test
if [ "$matrix" = apache ]; then
    part loopback basic a38,a38,a38 --observers a39
    part basics basic a38,a39,a39 --observers a38
    part basics sessions a39,a38,a39 --observers a38
    part faults faults a38,a39,a38 --seconds "$seconds" --seed "$seed"
    part rolling rolling --start a38,a38,a38 --to a39 --how network --znodes "$znodes"
    part rolling rolling --start a38,a38,a38 --to a39 --how convert --znodes "$znodes"
elif [ "$matrix" = short ]; then
    part loopback basic rk,rk,rk --observers rk
    part basics basic a38,a39,rk --observers a38 --leader rk
    part loopback basic rk,rk,a39 --observers rk --leader a39
    part basics leaving rk,rk,rk
    part basics leaving a39,rk,rk --parts handover --times 2
    part basics learners --apache a39 --only diff_from_disk --only an_observer_without_a_journal \
        --only observers_and_masters_of_every_kind --only all_are_converted_at_once --only who_cannot_cut_still_makes_a_quorum
    part basics sessions rk,rk,a38 --observers rk --leader a38
    part basics lengths rk,rk,a39 --leader rk
    part basics sasl rk,rk,a39 --observers rk
    part basics sasl rk,rk,a39 --kerberos
    part basics secure rk,rk,rk
    part faults faults rk,rk,rk --seconds "$seconds" --seed "$seed"
    part faults faults rk,rk,a38 --observers rk --seconds $((seconds / 5)) --seed "$seed"
    part faults faults a39,a39,rk --observers a38 --seconds $((seconds / 5)) --seed "$seed"
    part rolling rolling --start a38,a38,a38 --to rk --how network --znodes "$znodes"
    part rolling rolling --start a39,a39,a39 --to rk --how convert --znodes "$znodes"
    part epochs epochs rk,rk,rk --observers rk --parts used
    part epochs epochs a39,rk,rk
else
    part loopback basic rk,rk,rk --observers rk
    # 2+1 and 1+2 with each version, each side leading, an observer of the other kind.
    for apache in a38 a39; do
        part basics basic "$apache,$apache,rk" --observers rk --leader rk
        part basics basic "$apache,$apache,rk" --observers "$apache" --leader "$apache"
        part basics basic "rk,rk,$apache" --observers "$apache" --leader rk
        part basics basic "rk,rk,$apache" --observers rk --leader "$apache"
        part basics learners --apache "$apache"
        part basics sessions "rk,rk,$apache" --observers "$apache" --leader rk
        part basics sessions "$apache,$apache,rk" --observers rk --leader "$apache"
    done
    part basics sessions rk,rk,rk --observers rk
    part basics sasl rk,rk,a39 --observers a39
    part basics sasl a39,a39,rk --observers rk
    part basics sasl a39,a39,rk --observers rk --kerberos
    part basics secure rk,rk,a39 --observers a39
    part basics secure a39,a39,rk --observers rk
    part epochs epochs rk,rk,rk --observers rk
    part epochs epochs rk,rk,rk --local --parts used
    part epochs epochs a39,rk,rk --restarts 32
    part basics leaving rk,rk,rk --times 30
    part basics leaving a38,a39,rk,rk,rk --parts handover
    part faults faults rk,rk,rk --seconds "$seconds" --seed "$seed"
    part faults faults rk,rk,a38 --observers rk --seconds $((seconds / 5)) --seed "$seed"
    part faults faults a39,a39,rk --observers a38 --seconds $((seconds / 5)) --seed "$seed"
    part faults faults rk,rk,a39 --observers rk --local --seconds $((seconds / 5)) --seed "$seed"
    part rolling rolling --start a38,a38,a38 --to rk --how network --znodes "$znodes"
    part rolling rolling --start a38,a38,a38 --to rk --how convert --znodes "$znodes"
    part rolling rolling --start a39,a39,a39 --to rk --how network --znodes "$znodes"
fi

for failure in "${failures[@]}"; do echo "FAILED: $failure"; done
printf '\nensemble: %d passed, %d failed, %d skipped; %s\n' "$passed" "$failed" "$skipped" "$parts"
[ "$failed" -eq 0 ]
