//! The end-to-end tests are in `tests/e2e`: one test binary that runs real Towpath processes against real servers.
