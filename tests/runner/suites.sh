# shellcheck shell=bash
# Runs the suites of tests/suites.ini.

mapfile -t named_suites < <(sed -En '/^\[(paths|default)\]/d; s/^\[(.*)\]$/\1/p' tests/suites.ini)
# The suites that have run, whose tests the later ones skip.
done_suites=()

suites() { python3 -B tests/runner/suites.py "$@"; } # ARG...

are_suites() { # WORD...
    local word
    for word in "$@"; do [[ " default unit ${named_suites[*]} " == *" $word "* ]] || return; done
}

# Downloads while cargo is busy. A failure is reported by the tests that it affects.
start_downloads() { # NAME...
    set -m # a process group, so that `finish` can end all of it
    printf '%s\n' "$@" | xargs --max-args=1 --max-procs=3 tests/services fetch >"$run_folder/downloads.log" 2>&1 &
    set +m
}

await_downloads() { wait && cat "$run_folder/downloads.log"; }

build_suites() {
    if ((${#targets[@]} > 0)); then compile test --no-run "${targets[@]}" && build_test_programs || return; fi
    if ((${#runs[@]} > 0)); then build_programs; fi
}

# Runs suites together, so that their tests share the cores and the servers.
run_suites() { # SUITE...
    local plan folders targets filter downloads runs line words
    plan=$(suites plan "$@" --done "${done_suites[@]}") || fail "tests/suites.ini cannot be read"
    eval "$plan"
    printf '\nsuites: %s\n' "$*"
    start_downloads nextest "${downloads[@]}"
    stage build build_suites
    stage downloads await_downloads
    track_skipped_tests
    if [[ -n ${filter[0]} ]]; then
        stage_unless_passed tests run_remaining_tests "${filter[0]}"
        # The behavior test uses the servers that are running. The other stages expect new ones.
        if [[ ${runs[0]:-} != behavior ]]; then stop_servers; fi
    fi
    for line in "${runs[@]}"; do
        read -r -a words <<<"$line"
        stage_unless_passed "${words[0]}" "${words[@]}"
    done
    stop_servers
    done_suites+=("$@")
}

parse_change() { # [BASE] [--after-default] [--minutes N]
    base="" minutes=""
    while (($# > 0)); do
        case $1 in
            --after-default) done_suites=(default) ;;
            --minutes)
                [[ ${2:-} =~ ^(0|[1-9][0-9]*)$ ]] || usage_error "--minutes needs a whole number, not \"${2:-}\""
                minutes=$2
                shift
                ;;
            *)
                [[ -z $base ]] || usage_error "\`changed\` takes one base, and \"$1\" is a second"
                base=$(git merge-base -- "$1" HEAD 2>/dev/null) ||
                    usage_error "\"$1\" is not in this clone's history: name a commit or a branch, such as origin/main"
                ;;
        esac
        shift
    done
    base=${base:-$(git rev-parse --quiet --verify HEAD~40)}
}

changed_suites() {
    if [[ -z $base ]]; then
        say "selecting every suite, because this clone has fewer than 40 earlier commits"
        echo "unit ${named_suites[*]}"
        return
    fi
    { git diff --name-only --no-renames "$base" -- && git ls-files --others --exclude-standard; } | suites changed
}

# Runs one suite after another, so that the most likely failure comes first and a time limit can omit the rest.
run_changed() {
    local selected suite units=() others=() left_out=()
    selected=$(changed_suites) || fail "the changed files cannot be listed"
    for suite in $selected; do
        if [[ $suite == unit* ]]; then units+=("$suite"); else others+=("$suite"); fi
    done
    echo "selected: ${selected:-nothing}"
    if ((${#units[@]} > 0)); then stage_prefix="unit: " run_suites "${units[@]}"; fi
    for suite in "${others[@]}"; do
        if [[ -n $minutes ]] && ((SECONDS >= minutes * 60)); then
            left_out+=("$suite")
        else
            stage_prefix="$suite: " run_suites "$suite"
        fi
    done
    if ((${#left_out[@]} > 0)); then record_stage "out of time" "not run" "${left_out[*]}"; fi
}

run_full() {
    stage "build all" build_all
    stage lints tests/check
    run_suites default "${named_suites[@]}"
}
