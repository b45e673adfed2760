//! Treats any panic as a violation. Otherwise a panic in a session's task would end only that task and go unnoticed.

use std::cell::RefCell;
use std::panic::{self, UnwindSafe};
use std::sync::Once;

thread_local! {
    /// The first panic of this thread's current run. It is kept per thread, because the panic hook can identify only
    /// the thread, and a run stays on one thread.
    static FIRST: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Returns the result of `run`, or the first panic in it or in any of its tasks.
pub(crate) fn noticed<T>(run: impl FnOnce() -> T + UnwindSafe) -> Result<T, String> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            FIRST.with_borrow_mut(|first| {
                first.get_or_insert_with(|| info.to_string());
            });
            before(info);
        }));
    });
    FIRST.take();
    let outcome = panic::catch_unwind(run);
    match (outcome, FIRST.take()) {
        (Ok(answer), None) => Ok(answer),
        (Ok(_) | Err(_), Some(first)) => Err(first),
        (Err(_), None) => Err("the run panicked without a message".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panic_in_a_simulation_run_or_its_tasks_is_detected() {
        assert_eq!(noticed(|| 1), Ok(1));
        let panicked = noticed(|| panic!("one")).unwrap_err();
        assert!(panicked.contains("one"), "{panicked}");
        let in_a_task = noticed(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            runtime.block_on(async {
                let mut tasks = tokio::task::JoinSet::new();
                tasks.spawn(async { panic!("two") });
                tasks.join_next().await.is_some()
            })
        });
        assert!(in_a_task.unwrap_err().contains("two"));
        assert_eq!(noticed(|| 2), Ok(2), "the next run begins without it");
    }
}
