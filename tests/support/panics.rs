//! Repeats the cause of a test failure after the daemon logs, because CI systems often keep only
//! the end of a long output.

use std::sync::Once;

use parking_lot::Mutex;

/// The first panic since the last report. Later ones usually only say that a thread has panicked.
static FIRST_PANIC: Mutex<Option<String>> = Mutex::new(None);

/// Starts to record panics. They are still printed when they occur.
pub fn record() {
    static INSTALLED: Once = Once::new();

    INSTALLED.call_once(|| {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            let mut first = FIRST_PANIC.lock();
            first.get_or_insert_with(|| info.to_string());
            print(info);
        }));
    });
}

/// Prints the recorded panic, if there is one.
pub fn print_first() {
    let first = FIRST_PANIC.lock().take();
    if let Some(message) = first {
        eprintln!("--- first failure in this process ---\n{message}");
    }
}
