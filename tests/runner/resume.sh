# shellcheck shell=bash
# Records the passed stages and tests in the build folder, for `tests/run --resume`.

progress=$(realpath --canonicalize-missing "$target/gate")

can_resume() { [[ -e $progress/arguments ]]; }

# Runs a command whose progress `--resume` can continue. That starts tests/run with the same arguments.
resumable() { # COMMAND...
    if [[ -z $is_resumed ]]; then rm -rf "$progress"; fi
    mkdir -p "$progress" && touch "$progress"/{passed,not-run}
    printf '%s\n' "${arguments[@]}" >"$progress/arguments"
    advice="; \`tests/run --resume\` continues from there"
    "$@"
    advice=""
    rm "$progress/arguments"
    if [[ -n $is_resumed ]]; then echo "note: the earlier results do not cover your later changes"; fi
}

# Skipped tests count as passed, so their list belongs to the progress. What the linters have skipped stays in a backup
# file of this run, because they run again.
track_skipped_tests() {
    local list=$TOWPATH_SERVICES_DIR/not-run
    [[ -L $list ]] || ln -s --backup=simple "$progress/not-run" "$list"
}

stage_unless_passed() { # NAME COMMAND...
    if grep -qxF -- "$*" "$progress/passed"; then
        record_stage "$1" skipped "passed before --resume"
    else
        stage "$@"
        echo "$*" >>"$progress/passed"
    fi
}

# Runs the tests that have failed, have not finished or are new since nextest's last recording; all if there is none.
run_remaining_tests() { # FILTER
    local status recordings
    recordings=$progress/recordings-$(cksum <<<"$1" | cut -d " " -f 1)
    if [[ -d $recordings ]]; then
        run_recorded_tests --filterset "$1" --rerun latest
        status=$?
        # 100 means that a test has failed.
        if ((status == 0 || status == 100)); then return "$status"; fi
        echo "running all tests, because the last recording is incomplete or names tests that no longer exist"
        rm -rf "$recordings"
    fi
    run_recorded_tests --filterset "$1"
}

run_recorded_tests() { # NEXTEST_ARG...
    printf '%s\n' experimental.record=true record.enabled=true >"$progress/nextest.toml"
    NEXTEST_STATE_DIR=$recordings run_tests --user-config-file "$progress/nextest.toml" "$@"
}
