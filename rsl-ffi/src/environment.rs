//! Settings in environment variables, for services whose sources stay as they are.

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::sync::Arc;

use rsl_core::replica::Setup;
use rsl_rdma::Rdma;

/// What the variables say. One that is empty counts as not set. An error holds a value that makes no sense.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Environment {
    /// `RSL_JOURNAL`: the directory of the journal.
    journal: Option<OsString>,
    /// `RSL_TRUNKS`.
    trunks: Option<Result<bool, String>>,
    /// `RSL_SHARED_CALLBACKS`.
    shared_callbacks: Option<Result<bool, String>>,
    /// `RSL_RDMA`: the name of a network card, or `auto`.
    rdma: Option<String>,
    /// `RSL_POLLING`: the processors.
    polling: Option<Result<Vec<usize>, String>>,
}

impl Environment {
    /// Reads the variables with `variable`.
    pub(crate) fn read(variable: impl Fn(&'static str) -> Option<OsString>) -> Environment {
        // `set NAME=value ` in a Windows script keeps the space. Only a path may end with one.
        let text = |name| {
            let text = variable(name)?.to_string_lossy().trim().to_owned();
            (!text.is_empty()).then_some(text)
        };
        Environment {
            journal: variable("RSL_JOURNAL").filter(|directory| !directory.is_empty()),
            trunks: text("RSL_TRUNKS").as_deref().map(switch),
            shared_callbacks: text("RSL_SHARED_CALLBACKS").as_deref().map(switch),
            rdma: text("RSL_RDMA"),
            polling: text("RSL_POLLING").as_deref().map(processors),
        }
    }

    /// Whether callbacks run on threads that the machines share.
    pub(crate) fn shares_callbacks(&self) -> bool {
        if let Some(Err(value)) = &self.shared_callbacks {
            tracing::error!(value, "RSL_SHARED_CALLBACKS is ignored: it is on or off");
        }
        self.shared_callbacks == Some(Ok(true))
    }

    /// Adds the settings to those of a replica with this address, and logs those that it ignores.
    pub(crate) fn apply(self, mut setup: Setup, ip: Ipv4Addr) -> Setup {
        if let Some(directory) = self.journal {
            setup = setup.journal(directory);
        }
        match self.trunks {
            Some(Ok(yes)) => setup = setup.trunks(yes),
            Some(Err(value)) => tracing::error!(value, "RSL_TRUNKS is ignored: it is on or off"),
            None => {}
        }
        if let Some(device) = self.rdma {
            match Rdma::open(ip, (!device.eq_ignore_ascii_case("auto")).then_some(&device)) {
                Ok(rdma) => setup = setup.lanes(Arc::new(rdma)),
                Err(error) => tracing::error!(%error, "RSL_RDMA is ignored: all packets go over TCP"),
            }
        }
        match self.polling {
            Some(Ok(processors)) => setup = setup.polling(processors),
            Some(Err(value)) => {
                tracing::error!(value, "RSL_POLLING is ignored: it is a list of processors, such as 2,3")
            }
            None => {}
        }
        setup
    }
}

fn switch(value: &str) -> Result<bool, String> {
    match value.to_ascii_lowercase().as_str() {
        "on" | "1" => Ok(true),
        "off" | "0" => Ok(false),
        _ => Err(value.to_owned()),
    }
}

fn processors(value: &str) -> Result<Vec<usize>, String> {
    value.split(',').map(|number| number.trim().parse().map_err(|_| value.to_owned())).collect()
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
            assert_eq!(with("RSL_TRUNKS", value).trunks, Some(Ok(false)), "{value:?}");
        }
        assert_eq!(with("RSL_TRUNKS", "On").trunks, Some(Ok(true)));
        assert_eq!(with("RSL_POLLING", " 2, 3 ").polling, Some(Ok(vec![2, 3])));
        assert_eq!(with("RSL_RDMA", "mlx5_0 ").rdma.as_deref(), Some("mlx5_0"));
        assert_eq!(with("RSL_JOURNAL", "my journal").journal, Some("my journal".into()));
    }

    #[test]
    fn empty_values_set_nothing_and_wrong_ones_are_kept_for_the_log() {
        for (name, value) in
            [("RSL_JOURNAL", ""), ("RSL_RDMA", " "), ("RSL_TRUNKS", ""), ("RSL_POLLING", " ")]
        {
            assert_eq!(with(name, value), Environment::default(), "{name}={value:?}");
        }
        assert_eq!(with("RSL_TRUNKS", "never").trunks, Some(Err("never".into())));
        assert_eq!(with("RSL_POLLING", "2,").polling, Some(Err("2,".into())));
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
