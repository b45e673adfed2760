# shellcheck shell=bash
# `tests/run explore`: tries new seeds for a given time. A failure prints the fixed case to add.

readonly all_kinds=(properties simulation oracle cluster replicated convergence ordered pairs shaped clickhouse fuzz)

parse_exploration() { # [--minutes N] [KIND...]
    minutes=30 kinds=()
    while (($# > 0)); do
        if [[ $1 == --minutes ]]; then
            [[ ${2:-} =~ ^(0|[1-9][0-9]*)$ ]] || usage_error "--minutes needs a whole number, not \"${2:-}\""
            minutes=$2
            shift
        else
            [[ " ${all_kinds[*]} " == *" $1 "* ]] || usage_error "cannot explore \"$1\": choose from ${all_kinds[*]}"
            kinds+=("$1")
        fi
        shift
    done
    if ((${#kinds[@]} == 0)); then kinds=("${all_kinds[@]}"); fi
}

# Every kind runs at least once, and a step that has started is finished.
explore() {
    local step kind end=$((SECONDS + minutes * 60))
    for ((step = 0; step < ${#kinds[@]} || SECONDS < end; step++)); do
        kind=${kinds[step % ${#kinds[@]}]}
        stage "$kind" "explore_$kind" "$((RANDOM * 32768 + RANDOM))"
    done
}

to_fix() { # LINE...
    printf '%s\n' "" "To make this a fixed case:" "${@/#/    }"
    return 1
}

try_case() { "$@" || to_fix "add this line to a suite's runs in tests/suites.ini; \`tests/run LINE\` repeats it" "$*"; } # COMMAND...

explore_oracle() { try_case oracle --seed "$1" --cases 300; }
explore_cluster() { try_case cluster --seed "$1"; }
explore_replicated() { try_case cluster --seed "$1" --replicated; }
explore_convergence() { try_case convergence --seed "$1" --cases 60; }
explore_ordered() { try_case convergence --ordered --seed "$1" --cases 60; }
explore_pairs() { try_case convergence --ordered --all-pairs --seed "$1" --cases 20; }
explore_shaped() { try_case convergence --shaped --seed "$1" --cases 20; }
explore_clickhouse() { try_case convergence --ordered --all-pairs --target clickhouse --seed "$1" --cases 20; }

explore_simulation() {
    local log=$run_folder/simulation.log lines
    simulation --from "$1" --seeds 200 | tee "$log" && return
    mapfile -t lines < <(grep -o 'simulation --seed [0-9]*' "$log")
    to_fix "add these lines to the runs of [control] in tests/suites.ini" "${lines[@]}"
}

# Property tests are the test functions that have parameters.
explore_properties() {
    local names
    mapfile -d '' -t names < <(grep -rhzoP --include='*.rs' '#\[test\]\s*fn \K\w+(?=\([^)])' "${members[@]}")
    echo "PROPTEST_RNG_SEED=$1"
    PROPTEST_RNG_SEED=$1 run_tests "${names[@]}" ||
        to_fix "commit the \`cc\` line shown above, in the regression file that is named there"
}

explore_fuzz() {
    local parsers=(tests/fuzz/targets/*.rs) parser
    parser=$(basename "${parsers[$1 % ${#parsers[@]}]}" .rs)
    echo "fuzzing $parser"
    tests/fuzz/run "$parser" 60 2>&1 | sed '/^[#"]/d' ||
        to_fix "add the input shown above to the parser's unit tests, and its file to tests/fuzz/seeds/$parser"
}
