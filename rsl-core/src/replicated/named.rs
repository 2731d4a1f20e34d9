//! Settings as (name, value) pairs of strings, as in a configuration file. If a name occurs twice, the later
//! value wins. Each error begins with the setting's name as the user wrote it.

mod deserialize;

use std::fmt::Display;
use std::path::PathBuf;

use super::settings::members_of;
use super::{Member, Settings};
use crate::settings::forms::{is_quoted, switch};
use crate::settings::{ConfigError, Group, Setting, Setup, check, normalized};
use crate::storage::{OsDisk, StoreLock};
use crate::types::MemberId;

/// The names that are no rows of the table of settings, and have no environment variable. A test set chooses
/// their values itself.
const PER_MEMBER: [&str; 7] =
    ["directory", "store", "id", "members", "address", "client_address", BINDING_STOPS_HOST];

/// The .NET binding passes a setting with this name if it implements `stop_host` itself. It cannot simply
/// turn `stop_host` off, because an environment variable could override that.
const BINDING_STOPS_HOST: &str = "binding_stops_host";

type Pairs = [(String, String)];

fn is_among(names: &[&str], name: &str) -> bool {
    names.iter().any(|known| normalized(known) == normalized(name))
}

/// Parses the last value of `name` with `read`. `None` if that value is missing or blank.
fn get<T, E: Display>(
    pairs: &Pairs,
    name: &str,
    read: impl FnOnce(&str) -> Result<T, E>,
) -> Result<Option<T>, String> {
    match pairs.iter().rfind(|(written, _)| is_among(&[name], written)) {
        Some((written, value)) if !value.trim().is_empty() => {
            read(value.trim()).map(Some).map_err(|error| format!("{written}: {error}"))
        }
        Some(_) | None => Ok(None),
    }
}

fn path(pairs: &Pairs, name: &str) -> Result<Option<PathBuf>, String> {
    let quoted = || ConfigError::Quoted("the path".to_owned());
    get(pairs, name, |text| if is_quoted(text) { Err(quoted()) } else { Ok(text.into()) })
}

/// The pairs that are rows of the table of settings, for `Setup::set`.
fn rows(pairs: &Pairs) -> impl Iterator<Item = (&str, &str)> {
    pairs.iter().filter(|(name, _)| !is_among(&PER_MEMBER, name)).map(|(name, value)| {
        // A blank leaves a setting of `Replicated` at its default.
        match Setting::find(name) {
            Some(setting) if setting.group == Group::Replicated && value.trim().is_empty() => {
                (&**name, setting.default)
            }
            Some(_) | None => (&**name, &**value),
        }
    })
}

fn check_rows(pairs: &Pairs) -> Result<(), String> {
    rows(pairs).try_for_each(|(name, value)| check(name, value)).map_err(|error| error.to_string())
}

/// Applies rows that have passed [`check_rows`].
fn with_rows(settings: Settings, pairs: &Pairs) -> Settings {
    let set = |setup: Setup, (name, value)| setup.set(name, value).expect("it was checked");
    settings.setup(|setup| rows(pairs).fold(setup, set))
}

/// Builds the settings of a member.
pub(super) fn settings(pairs: &Pairs) -> Result<Settings, String> {
    // A misspelt name is the cause of a missing one, so it is reported first.
    check_rows(pairs)?;
    let mut settings = with_rows(founding_or_joining(pairs)?, pairs);
    settings.store = path(pairs, "store")?;
    settings.binding_stops_host = get(pairs, BINDING_STOPS_HOST, switch)?.unwrap_or_default();
    Ok(settings)
}

fn founding_or_joining(pairs: &Pairs) -> Result<Settings, String> {
    let directory =
        path(pairs, "directory")?.ok_or("directory is not set: it names where the member keeps its files")?;
    let id: MemberId = get(pairs, "id", str::parse)?.ok_or("id is not set: it says which member this is")?;
    let client: String = get(pairs, "client_address", str::parse)?.unwrap_or_default();
    let founders = |text: &str| {
        let mut members = Member::list(text)?;
        let own = members.iter_mut().find(|member| member.id() == id);
        let own = own.ok_or_else(|| format!("this member has the id {id}, which is not in the list"))?;
        *own = own.clone().with_client_address(&client);
        Ok::<_, String>(members)
    };
    let id = id.to_string();
    match (get(pairs, "members", founders)?, get(pairs, "address", |address| Member::new(&id, address))?) {
        (Some(founders), None) => Settings::new(directory, &id, &founders).map_err(|error| error.to_string()),
        (None, Some(own)) => Ok(Settings::joining(directory, own.with_client_address(client))),
        (Some(_), Some(_)) | (None, None) => Err(
            "set either members, to found a set (1@HOST:PORT,2@HOST:PORT), or address, to join one (HOST:PORT)"
                .to_owned(),
        ),
    }
}

/// Creates the directory of the application's store if it does not exist, and returns its path and its lock.
/// Other users lose their rights to an existing store [STOR-84] [STOR-85].
///
/// # Errors
/// When the parent directory of the store or of the data directory is missing, for example because a volume
/// is not mounted yet. Also when the store is in use.
pub fn make_store(settings: &Settings) -> Result<(PathBuf, StoreLock), String> {
    let directory = settings.setup.config.working_dir();
    let id = settings.setup.node.id;
    let store = settings.store.clone().unwrap_or_else(|| directory.join(format!("{id}.store")));
    for path in [directory, &store] {
        if let Err(error) = OsDisk::directory_builder().create(path)
            && !path.is_dir()
        {
            return Err(format!("{}: {error}", path.display()));
        }
    }
    // The default store has the member's id in its name, so other members do not come to it by a slip.
    let is_named = settings.store.is_some();
    let lock = StoreLock::take(&store, is_named).map_err(|error| format!("{}: {error}", store.display()))?;
    settings.setup.close_to_others(&store);
    Ok((store, lock))
}

/// Returns the data directory, the member id and the member list with which a backup is restored.
///
/// # Errors
/// When a member with these settings would fail to start, or would not find the restored files and would
/// create an empty set instead.
pub fn for_restore(settings: Settings) -> Result<(PathBuf, MemberId, Vec<Member>), String> {
    let setup = settings.into_setup().map_err(|error| error.to_string())?;
    if !setup.config.member_id_in_working_dir {
        return Err("member_id_in_working_dir is off, but a restore writes into a directory with the id of the member".to_owned());
    }
    let set = setup.members.ok_or("members is not set: it lists the members of the new set")?;
    // Leave out the client addresses, because every restored member must store the same member list. Each
    // member announces its client address when it runs.
    let members = members_of(&set).into_iter().map(|member| member.with_client_address("")).collect();
    Ok((setup.config.working_dir().to_owned(), setup.node.id, members))
}

/// Returns a function that applies `pairs` to the members of a test set.
///
/// # Errors
/// When a setting is unknown, wrong, or specific to one member. A test set chooses such settings itself.
pub fn for_test_set(pairs: Vec<(String, String)>) -> Result<impl Fn(Settings) -> Settings, String> {
    check_rows(&pairs)?;
    match pairs.iter().find(|(name, _)| is_among(&PER_MEMBER, name)) {
        Some((name, _)) => Err(format!("{name}: a test set chooses this itself")),
        None => Ok(move |settings| with_rows(settings, &pairs)),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::node::replicated::KEY_COST;
    use crate::settings::ConfigBuilder;

    fn settings(more: &[(&str, &str)]) -> Result<Settings, String> {
        let usual = [("Directory", "d"), ("ID", " 1"), ("members", "1@h:4000, 2@h:4002;\r\n3@h:4004\n")];
        Settings::named(usual.iter().chain(more).copied()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_restore_is_the_same_for_all_members_and_found_by_their_start() {
        let restore = |more| for_restore(settings(more).unwrap());
        assert_eq!(restore(&[("client_address", "http://a")]), restore(&[]));
        assert!(
            restore(&[("MemberIdInWorkingDir", "off")])
                .unwrap_err()
                .starts_with("member_id_in_working_dir is off")
        );
    }

    #[test]
    fn no_store_is_made_on_a_volume_that_is_missing() {
        let place = tempfile::tempdir().unwrap();
        let make = |name| {
            make_store(&settings(&[("directory", place.path().join(name).to_str().unwrap())]).unwrap())
                .map(|(store, _)| store)
        };
        assert!(make("volume/data").unwrap_err().contains("volume"));
        assert_eq!([make("data"), make("data")], [(); 2].map(|()| Ok(place.path().join("data/1.store"))));
    }

    /// [STOR-84]
    #[cfg(unix)]
    #[test]
    fn a_store_is_closed_to_others() {
        use std::os::unix::fs::PermissionsExt as _;

        let place = tempfile::tempdir().unwrap();
        let paths = ["data", "data/1.store"].map(|name| place.path().join(name));
        let [directory, store] = paths.each_ref().map(|path| path.to_str().unwrap());
        let rights_of_others = |named: &[(&str, &str)]| {
            make_store(&settings(named).unwrap()).unwrap();
            paths.each_ref().map(|path| path.metadata().unwrap().permissions().mode() & 0o007)
        };
        let both = [("directory", directory), ("store", store)];
        assert_eq!(rights_of_others(&both), [0, 0]);
        for path in &paths {
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
        }
        assert_eq!(rights_of_others(&both), [5, 0]);
    }

    #[test]
    fn founders_wait_unless_a_setting_says_otherwise() {
        let waits = |more| settings(more).unwrap().into_setup().unwrap().config().wait_for_all_founders;
        assert!(waits(&[]));
        assert!(!waits(&[("WaitForAllFounders", "False")]));
    }

    /// [HARD-308]
    #[test]
    fn a_service_with_callbacks_cannot_bootstrap_a_member() {
        assert!(!settings(&[]).unwrap().into_setup().unwrap().config.remote_bootstrap);
    }

    /// [DEC-30]
    #[test]
    fn all_constructors_have_the_same_defaults() {
        let members = Member::list("1@h:4000").unwrap();
        let config = |settings: Settings| settings.into_setup().unwrap().config;
        let by_name = config(settings(&[]).unwrap());
        let new = || Settings::new("d", "1", &members).unwrap();
        assert_eq!(config(new()), by_name);
        assert_eq!(config(new().wait_for_all_founders().setup(Setup::environment)), by_name);
        assert_eq!(config(Settings::joining("d", members[0].clone())), by_name);
    }

    #[test]
    fn the_later_call_wins_whichever_kind_it_is() {
        let by_name = || settings(&[("max_logs", "3")]).unwrap();
        let reloads = |settings: Settings| settings.into_setup().unwrap().config.reload_in_place;
        assert!(reloads(by_name().setup(|old| Setup::for_new_service(old.config, old.node))));
        assert!(reloads(by_name()) && !reloads(by_name().setup(|setup| setup.reload_in_place(false))));
        let anew = ConfigBuilder::for_new_service("d").build().unwrap();
        let anew = by_name().setup(|old| Setup::for_new_service(anew, old.node)).into_setup().unwrap().config;
        assert!(anew.reload_in_place && anew.wait_for_all_founders && anew.step_down_in_place);
        let max_logs = |settings: Settings| settings.into_setup().unwrap().config.max_logs();
        assert_eq!(max_logs(by_name().config(|config| config.max_checkpoints(1))), 3);
        let by_method = by_name().config(|config| config.max_logs(4));
        assert_eq!(max_logs(by_method.clone()), 4);
        assert_eq!(max_logs(by_method.setup(|setup| setup.set("max_logs", "5").unwrap())), 5);
        by_name().config(|config| config.max_logs(0)).into_setup().unwrap_err();
    }

    #[test]
    fn an_own_election_delay_turns_fast_failover_off() {
        let is_fast = |change: fn(ConfigBuilder) -> ConfigBuilder| {
            settings(&[]).unwrap().config(change).into_setup().unwrap().config.fast_failover
        };
        assert!(is_fast(|config| config.max_logs(3)) && is_fast(|_| ConfigBuilder::for_new_service("d")));
        assert!(!is_fast(|config| config.election_delay(Duration::from_secs(3))));
        assert!(!is_fast(|_| ConfigBuilder::new("d")));
    }

    #[test]
    fn values_reach_the_replica() {
        let more = [("ReadTimeout", "2 s"), ("election-delay", "3 s"), ("ClientAddress", "http://a")];
        let settings = settings(&more).unwrap();
        let setup = settings.into_setup().unwrap();
        assert_eq!(setup.config().read_timeout, Duration::from_secs(2));
        assert_eq!(setup.config().election_delay, Duration::from_secs(3));
        assert_eq!(setup.client_address.as_deref(), Some(&b"http://a"[..]));
        assert_eq!(setup.members.unwrap().nodes.len(), 3);
    }

    fn values(settings: Settings) -> (u64, u64, u64, bool) {
        let config = settings.into_setup().unwrap().config;
        (
            config.read_timeout.as_secs(),
            config.stream_memory.as_bytes(),
            config.key_memory.as_bytes(),
            config.stop_host,
        )
    }

    const CHOSEN: [(&str, &str); 4] =
        [("ReadTimeout", "1 s"), ("StreamMemory", "10"), ("KeyMemory", "1000"), ("StopHost", "on")];

    #[test]
    fn a_method_overrides_a_name_and_a_variable_overrides_both() {
        let by_name = settings(&CHOSEN).unwrap();
        assert_eq!(values(by_name.clone()), (1, 10, 1000, true));
        let by_method =
            by_name.read_timeout(Duration::from_secs(2)).stream_memory(20).key_memory(2000).stop_host(false);
        assert_eq!(values(by_method.clone()), (2, 20, 2000, false));
        let variable = |name: &str| match name {
            "RSL_READ_TIMEOUT" => Some("3 s".into()),
            "RSL_STREAM_MEMORY" => Some("30".into()),
            "RSL_KEY_MEMORY" => Some("3000".into()),
            "RSL_STOP_HOST" => Some("on".into()),
            _ => None,
        };
        assert_eq!(values(by_method.setup(move |setup| setup.variables(variable))), (3, 30, 3000, true));
    }

    #[test]
    fn a_binding_can_take_over_stop_host() {
        let exits = |more| settings(more).unwrap().into_setup().unwrap().config.stop_host;
        assert!(exits(&[("StopHost", "on")]));
        assert!(!exits(&[("binding_stops_host", "on"), ("StopHost", "on")]));
    }

    #[test]
    fn a_fresh_builder_keeps_the_settings_of_replicated() {
        let settings = settings(&CHOSEN).unwrap().config(|_| ConfigBuilder::new("d"));
        assert_eq!(values(settings), (1, 10, 1000, true));
    }

    #[test]
    fn a_blank_setting_of_replicated_has_its_default() {
        let pairs = [CHOSEN, CHOSEN.map(|(name, _)| (name, " "))].concat();
        assert_eq!(values(settings(&pairs).unwrap()), (30, 8 << 20, 512 << 20, false));
    }

    #[test]
    fn key_memory_has_room_for_a_key() {
        let is_taken = |bytes: u64| settings(&[("key_memory", &bytes.to_string())]).is_ok();
        assert_eq!([KEY_COST - 1, KEY_COST, u64::MAX].map(is_taken), [false, true, true]);
    }

    #[test]
    fn an_error_has_the_name_as_it_was_written() {
        for (name, value) in [
            ("ElektionDelay", "3 s"),
            ("ElectionDelay", "00:00:03"),
            ("Read-Timeout", "soon"),
            ("StreamMemory", "-1"),
            ("KeyMemory", "0"),
            ("StopHost", "perhaps"),
            ("MEMBERS", "1@h"),
            ("Members", "2@h:4000"),
            ("Members", "h:4000"),
            ("Id", &"a".repeat(64)),
            ("TlsThumbprints", "12"),
            ("Members", "1@h:4000,#2@h:4002"),
            ("DIRECTORY", "\"d\""),
            ("Store", "'s'"),
            ("IgnoreEnvironment", "perhaps"),
        ] {
            let error = settings(&[(name, value)]).unwrap_err();
            assert!(error.contains(name), "{name}: {error}");
        }
        assert!(settings(&[("Address", "h:4000")]).unwrap_err().starts_with("set either members"));
    }
}
