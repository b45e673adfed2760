# shellcheck shell=bash
# Records the passed stages and tests in the build folder, for `tests/run --resume`.

progress=$(realpath --canonicalize-missing "$target/gate")

can_resume() { [[ -e $progress/passed ]]; }

forget_progress() { rm -rf "$progress"; }

track_progress() { mkdir -p "$progress" && touch "$progress"/{passed,not-run}; }

# Skipped tests count as passed, so their list belongs to the progress. What the lints have skipped stays in a backup
# file of this run, because they run again.
track_skipped_tests() { ln -s --backup=simple "$progress/not-run" "$TOWPATH_SERVICES_DIR/not-run"; }

stage_unless_passed() { # NAME COMMAND...
    if grep -qxF -- "$*" "$progress/passed"; then
        record_stage "$1" skipped "passed before --resume"
    else
        stage "$@"
        echo "$*" >>"$progress/passed"
    fi
}

# Runs the tests that have failed, have not finished or are new since nextest's last recording; all if there is none.
run_remaining_tests() {
    local status
    if [[ -d $progress/recordings ]]; then
        run_recorded_tests --rerun latest
        status=$?
        # 100 means that a test has failed.
        if ((status == 0 || status == 100)); then return "$status"; fi
        echo "running all tests, because the last recording is incomplete or names tests that no longer exist"
        rm -rf "$progress/recordings"
    fi
    run_recorded_tests
}

run_recorded_tests() { # NEXTEST_ARG...
    printf '%s\n' experimental.record=true record.enabled=true >"$progress/nextest.toml"
    NEXTEST_STATE_DIR=$progress/recordings run_tests --user-config-file "$progress/nextest.toml" "$@"
}
