//! The simulator runs the defaults that ship.

#![cfg(all(feature = "sim", feature = "replica"))]

use std::net::Ipv4Addr;

use rsl_core::settings::{ALL, Config, ConfigBuilder, Setup};
use rsl_core::sim::Defaults;
use rsl_core::types::{Node, ProtocolVersion};
use rsl_core_protocol::engine::Parameters;

#[test]
fn the_simulator_has_the_defaults_of_the_table() {
    let builders = [
        (Defaults::Ported, ConfigBuilder::new("data")),
        (Defaults::New, ConfigBuilder::for_new_service("data")),
    ];
    for (defaults, builder) in builders {
        let (simulated, config): (_, Config) = (defaults.settings(), builder.build().unwrap());
        let (id, learn_port, ip) = (simulated.member, simulated.learn_port, Ipv4Addr::LOCALHOST);
        let node = Node { id, ip, rsl_port: 1, learn_port, app_port: 0, host_name: "".into() };
        let setup = match defaults {
            Defaults::Ported => Setup::new(config, ProtocolVersion::V6, node.clone()),
            Defaults::New => Setup::for_new_service(config, node.clone()),
        };
        // The simulator sets these at each start, from its plan or from `SWITCHES`.
        let shipped = Parameters {
            steps_down_in_place: simulated.steps_down_in_place,
            majority_timeout: simulated.majority_timeout,
            spare_logs: simulated.spare_logs,
            fast_failover: simulated.fast_failover,
            watches_execution: simulated.watches_execution,
            waits_for_all_founders: simulated.waits_for_all_founders,
            saves_in_turn: simulated.saves_in_turn,
            spaces_checkpoints: simulated.spaces_checkpoints,
            spreads_primaries: simulated.spreads_primaries,
            ..setup.config().parameters(&node, ProtocolVersion::V6)
        };
        assert_eq!(format!("{shipped:#?}"), format!("{simulated:#?}"));
    }
    for name in Defaults::SWITCHES {
        let setting = ALL.iter().find(|setting| setting.name == name).unwrap();
        assert_eq!((setting.default, setting.for_new_services), ("off", Some("on")), "{name}");
    }
}
