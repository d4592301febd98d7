//! Lets the threads that compile modules and run guests yield to the other threads of the node.

/// The nice value of the threads that compile modules and run guests. If such a thread shares a core with a busy thread
/// of the node, it gets a tenth of the core. The value is not the highest possible one, because the thread would then
/// starve.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 10;

/// Lowers the priority of the calling thread, and of the threads that it starts. Only Linux has a niceness for each
/// thread. On other systems, this does nothing.
pub(crate) fn lower_priority() {
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{getpriority_process, setpriority_process};

        let lowered = getpriority_process(None).and_then(|own| setpriority_process(None, own + NICENESS));
        if let Err(error) = lowered {
            tracing::debug!(%error, "a thread for sandboxed actors keeps its priority");
        }
    }
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use rustix::process::getpriority_process;

    use super::*;

    #[test]
    fn only_the_calling_thread_gets_a_lower_priority() {
        let before = getpriority_process(None).unwrap();
        let lowered = std::thread::spawn(|| {
            lower_priority();
            getpriority_process(None).unwrap()
        });
        assert_eq!(lowered.join().unwrap(), (before + NICENESS).min(19));
        assert_eq!(getpriority_process(None).unwrap(), before);
    }
}
