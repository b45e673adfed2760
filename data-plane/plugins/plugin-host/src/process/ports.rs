//! Handles the options in the worker's `java.options` that open a port. Only one JVM at a time gets these options.

use std::sync::{Arc, Mutex, PoisonError, Weak};

/// The current [`PortLease`], if a JVM holds the ports. A std mutex: never held across an await.
static OWNER: Mutex<Weak<()>> = Mutex::new(Weak::new());

/// A guard that reserves the ports for one JVM until it is dropped.
#[derive(Debug)]
pub(super) struct PortLease {
    _owner: Arc<()>,
}

impl PortLease {
    /// Returns `None` if another JVM holds the ports.
    pub(super) fn acquire() -> Option<Self> {
        let mut owner = OWNER.lock().unwrap_or_else(PoisonError::into_inner);
        (owner.strong_count() == 0).then(|| {
            let lease = Arc::new(());
            *owner = Arc::downgrade(&lease);
            Self { _owner: lease }
        })
    }
}

/// Whether a JVM option opens a port: remote JMX, a debugger, or an agent such as the JMX exporter or Jolokia.
pub(crate) fn opens_port(option: &str) -> bool {
    let (name, arguments) = option.split_once('=').unwrap_or((option, ""));
    if name.starts_with("-javaagent:") {
        let is_port = |part: &str| part.parse::<u16>().is_ok();
        // The JMX exporter's argument is `[host:]port:file`. Jolokia's is a list that contains `port=…`.
        let is_exporter = !arguments.contains('=') && arguments.split(':').any(is_port);
        return is_exporter || arguments.split(',').any(|part| part.starts_with("port="));
    }
    (name.starts_with("-Dcom.sun.management.jmxremote") && name.ends_with(".port"))
        || name == "-agentlib:jdwp"
        || name.starts_with("-Xrunjdwp")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn opens_port_is_true_only_for_jvm_options_that_listen() {
        for option in [
            "-Dcom.sun.management.jmxremote.port=9010",
            "-Dcom.sun.management.jmxremote.rmi.port=9010",
            "-javaagent:/opt/exporter.jar=8080:/opt/rules.yml",
            "-javaagent:/opt/exporter.jar=localhost:8080:/opt/rules.yml",
            "-javaagent:/opt/jolokia.jar=host=localhost,port=8778",
            "-agentlib:jdwp=transport=dt_socket,server=y,address=5005",
        ] {
            assert!(opens_port(option), "{option}");
        }
        for option in [
            "-Xmx1g",
            "-Dcom.sun.management.jmxremote.ssl=false",
            "-Dhttp.proxy.port=3128",
            "-javaagent:/opt/opentelemetry.jar",
            "-javaagent:/opt/tracer.jar=collector=traces:4317",
        ] {
            assert!(!opens_port(option), "{option}");
        }
    }

    #[test]
    fn port_lease_is_exclusive_until_dropped() {
        let first = PortLease::acquire().unwrap();
        assert!(PortLease::acquire().is_none());
        drop(first);
        assert!(PortLease::acquire().is_some());
    }
}
