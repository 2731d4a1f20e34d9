//! Settings in environment variables, for services whose sources stay as they are.

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::sync::Arc;

use rsl_core::replica::Setup;
use rsl_rdma::Rdma;

/// What the variables say. One that is empty or makes no sense counts as not set.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Environment {
    /// `RSL_JOURNAL`: the directory of the journal.
    journal: Option<OsString>,
    /// `RSL_TRUNKS`.
    trunks: Option<bool>,
    /// `RSL_RDMA`: the name of a network card, or `auto`.
    rdma: Option<String>,
    /// `RSL_POLLING`: the processors.
    polling: Option<Vec<usize>>,
}

impl Environment {
    /// Reads the variables with `variable`, and logs those that it ignores.
    pub(crate) fn read(variable: impl Fn(&'static str) -> Option<OsString>) -> Environment {
        // `set NAME=value ` in a Windows script keeps the space.
        let text = |name| {
            let text = variable(name)?.to_string_lossy().trim().to_owned();
            (!text.is_empty()).then_some(text)
        };
        Environment {
            journal: variable("RSL_JOURNAL").filter(|directory| !directory.is_empty()),
            trunks: text("RSL_TRUNKS").as_deref().and_then(trunks),
            rdma: text("RSL_RDMA"),
            polling: text("RSL_POLLING").as_deref().and_then(processors),
        }
    }

    /// Adds the settings to those of a replica with this address.
    pub(crate) fn apply(self, mut setup: Setup, ip: Ipv4Addr) -> Setup {
        if let Some(directory) = self.journal {
            setup = setup.journal(directory);
        }
        if let Some(yes) = self.trunks {
            setup = setup.trunks(yes);
        }
        if let Some(device) = self.rdma {
            match Rdma::open(ip, (!device.eq_ignore_ascii_case("auto")).then_some(&device)) {
                Ok(rdma) => setup = setup.lanes(Arc::new(rdma)),
                Err(error) => tracing::error!(%error, "RSL_RDMA is ignored: all packets go over TCP"),
            }
        }
        if let Some(processors) = self.polling {
            setup = setup.polling(processors);
        }
        setup
    }
}

fn trunks(value: &str) -> Option<bool> {
    match value.to_ascii_lowercase().as_str() {
        "on" | "1" => Some(true),
        "off" | "0" => Some(false),
        _ => {
            tracing::error!(value, "RSL_TRUNKS is ignored: it is on or off");
            None
        }
    }
}

fn processors(value: &str) -> Option<Vec<usize>> {
    let processors: Result<Vec<usize>, _> = value.split(',').map(|number| number.trim().parse()).collect();
    let ignored =
        |_: &_| tracing::error!(value, "RSL_POLLING is ignored: it is a list of processors, such as 2,3");
    processors.inspect_err(ignored).ok()
}

#[cfg(test)]
mod tests {
    use rsl_core::replica::Config;
    use rsl_core::types::{Node, ProtocolVersion};

    use super::*;

    fn with(name: &str, value: &str) -> Environment {
        Environment::read(|asked| (asked == name).then(|| value.into()))
    }

    #[test]
    fn spaces_and_letter_case_do_not_matter() {
        for value in ["off", "OFF", " Off ", "0", "off\r"] {
            assert_eq!(with("RSL_TRUNKS", value).trunks, Some(false), "{value:?}");
        }
        assert_eq!(with("RSL_TRUNKS", "On").trunks, Some(true));
        assert_eq!(with("RSL_POLLING", " 2, 3 ").polling, Some(vec![2, 3]));
        assert_eq!(with("RSL_RDMA", "mlx5_0 ").rdma.as_deref(), Some("mlx5_0"));
        assert_eq!(with("RSL_JOURNAL", "my journal").journal, Some("my journal".into()));
    }

    #[test]
    fn empty_and_wrong_values_set_nothing() {
        for (name, value) in [
            ("RSL_JOURNAL", ""),
            ("RSL_RDMA", " "),
            ("RSL_TRUNKS", "never"),
            ("RSL_POLLING", "2,"),
            ("RSL_POLLING", "yes"),
        ] {
            assert_eq!(with(name, value), Environment::default(), "{name}={value:?}");
        }
    }

    #[test]
    fn the_settings_reach_the_setup() {
        let (id, ip) = ("1".parse().unwrap(), Ipv4Addr::LOCALHOST);
        let node = Node { id, ip, rsl_port: 1000, learn_port: 1001, app_port: 0, host_name: "".into() };
        let setup =
            || Setup::new(Config::builder("data").build().unwrap(), ProtocolVersion::V6, node.clone());
        for (name, value, expected) in [
            ("RSL_TRUNKS", "off", setup().trunks(false)),
            ("RSL_JOURNAL", "journal", setup().journal("journal")),
            ("RSL_POLLING", "2,3", setup().polling(vec![2, 3])),
        ] {
            let [applied, expected, plain] =
                [with(name, value).apply(setup(), ip), expected, setup()].map(|setup| format!("{setup:?}"));
            assert_eq!(applied, expected, "{name}");
            assert_ne!(applied, plain, "{name}");
        }
    }
}
