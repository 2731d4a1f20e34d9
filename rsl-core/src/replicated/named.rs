//! Settings as (name, value) pairs of strings, as in a configuration file.

use std::fmt::Display;
use std::path::PathBuf;

use super::{Member, Settings};
use crate::settings::{ALL, Group, Setting, check, normalized};
use crate::types::MemberId;

/// The names of the settings that are specific to one member. A test set chooses their values itself.
const PER_MEMBER: [&str; 7] =
    ["directory", "store", "id", "members", "address", "client_address", BINDING_STOPS_HOST];

/// The .NET binding passes a setting with this name if it implements `stop_host` itself. The library then
/// never ends the process because of `stop_host`. The binding cannot simply turn `stop_host` off, because an
/// environment variable could override that.
const BINDING_STOPS_HOST: &str = "binding_stops_host";

/// A list of settings, as pairs of name and value. If a name occurs twice, the later value wins. Each error
/// message begins with the setting's name as the user wrote it.
#[derive(Clone, Debug)]
pub struct Named(Vec<(String, String)>);

fn is_among(names: &[&str], name: &str) -> bool {
    names.iter().any(|known| normalized(known) == normalized(name))
}

impl Named {
    /// Validates and stores the given (name, value) pairs.
    ///
    /// # Errors
    /// When a name is unknown, or a setting from the settings table has an invalid value.
    pub fn new(pairs: Vec<(String, String)>) -> Result<Named, String> {
        let named = Named(pairs);
        for (name, value) in named.setup_pairs().chain(named.replicated_pairs()) {
            check(name, value).map_err(|error| error.to_string())?;
        }
        Ok(named)
    }

    /// The pairs that `Setup::set` takes: all but those in `PER_MEMBER` and those of `Replicated` itself.
    fn setup_pairs(&self) -> impl Iterator<Item = &(String, String)> {
        let is_for_replicated =
            |name: &str| Setting::find(name).is_some_and(|setting| setting.group == Group::Replicated);
        self.0.iter().filter(move |(name, _)| !is_among(&PER_MEMBER, name) && !is_for_replicated(name))
    }

    fn replicated_pairs(&self) -> impl Iterator<Item = &(String, String)> {
        ALL.iter()
            .filter(|setting| setting.group == Group::Replicated)
            .filter_map(|setting| self.last(setting.name))
    }

    /// The last (name, value) pair with this name. `None` if there is no such pair, or its value is blank.
    fn last(&self, name: &str) -> Option<&(String, String)> {
        let found = self.0.iter().rfind(|(written, _)| is_among(&[name], written));
        found.filter(|(_, value)| !value.trim().is_empty())
    }

    /// Parses the setting `name` with `read`. `None` if the setting is missing or blank.
    fn get<T, E: Display>(
        &self,
        name: &str,
        read: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, String> {
        self.last(name)
            .map(|(written, value)| read(value.trim()).map_err(|error| format!("{written}: {error}")))
            .transpose()
    }

    fn text(&self, name: &str) -> Option<String> {
        self.get(name, str::parse).ok().flatten()
    }

    fn directory(&self) -> Result<PathBuf, String> {
        let directory = self.text("directory").map(PathBuf::from);
        directory.ok_or_else(|| "directory is not set: it names where the member keeps its files".to_owned())
    }

    /// Creates the directory of the application's store if it does not exist, and returns its path.
    ///
    /// # Errors
    /// When the parent directory of the store or of the data directory is missing, for example because a
    /// volume is not mounted yet.
    pub fn make_store(&self) -> Result<PathBuf, String> {
        let directory = self.directory()?;
        let id = self.id()?;
        let store = self.text("store").map_or_else(|| directory.join(format!("{id}.store")), PathBuf::from);
        for path in [&directory, &store] {
            if let Err(error) = std::fs::create_dir(path)
                && !path.is_dir()
            {
                return Err(format!("{}: {error}", path.display()));
            }
        }
        Ok(store)
    }

    fn id(&self) -> Result<MemberId, String> {
        self.get("id", str::parse)?.ok_or_else(|| "id is not set: it says which member this is".to_owned())
    }

    /// The first members of the set. Empty for a member that joins.
    fn members(&self) -> Result<Vec<Member>, String> {
        let id = self.id()?;
        let client = self.text("client_address").unwrap_or_default();
        let parse_members = |text: &str| {
            let mut members = Member::list(text)?;
            let own = members.iter_mut().find(|member| member.id() == id);
            let own = own.ok_or_else(|| format!("this member has the id {id}, which is not in the list"))?;
            *own = own.clone().with_client_address(client);
            Ok::<_, String>(members)
        };
        Ok(self.get("members", parse_members)?.unwrap_or_default())
    }

    /// Builds the complete `Settings` of a member. The founders of a new set wait for each other, unless a
    /// setting says otherwise.
    ///
    /// # Errors
    /// When a setting is missing or wrong.
    pub fn settings(&self) -> Result<Settings, String> {
        let directory = self.directory()?;
        let id = self.id()?.to_string();
        let members = self.members()?;
        let joining_member = self.get("address", |address| Member::new(&id, address))?;
        let has_founders = !members.is_empty();
        let settings = match joining_member {
            None if has_founders => {
                Settings::new(directory, &id, &members).map_err(|error| error.to_string())?
            }
            Some(own) if !has_founders => {
                let client_address = self.text("client_address").unwrap_or_default();
                Settings::joining(directory, own.with_client_address(client_address))
            }
            _ => {
                return Err("set either members, to found a set (1@HOST:PORT,2@HOST:PORT), or address, to join one (HOST:PORT)"
                    .to_owned());
            }
        };

        let apply_pairs = self.applier();
        let settings =
            apply_pairs(settings.wait_for_all_founders()).setup(crate::replica::Setup::environment);
        let binding_stops_host = self.last(BINDING_STOPS_HOST).is_some();
        if !binding_stops_host {
            return Ok(settings);
        }
        Ok(settings.setup(|mut setup| {
            setup.config.stop_host = false;
            setup
        }))
    }

    /// Returns the data directory, the member id and the member list with which a backup is restored.
    ///
    /// # Errors
    /// When a member with these settings would fail to start, or would not find the restored files and would
    /// create an empty set instead.
    pub fn for_restore(&self) -> Result<(PathBuf, MemberId, Vec<Member>), String> {
        let setup = self.settings()?.into_setup().map_err(|error| error.to_string())?;
        if !setup.config().member_id_in_working_dir {
            return Err("member_id_in_working_dir is off, but a restore writes into a directory with the id of the member".to_owned());
        }
        // Leave out the client addresses, because every restored member must store the same member list. Each
        // member announces its client address when it runs.
        let members: Vec<_> =
            self.members()?.into_iter().map(|member| member.with_client_address("")).collect();
        if members.is_empty() {
            return Err("members is not set: it lists the members of the new set".to_owned());
        }
        Ok((self.directory()?, self.id()?, members))
    }

    /// Returns a function that applies these settings to the members of a test set.
    ///
    /// # Errors
    /// When a setting is specific to one member. A test set chooses such settings itself.
    pub fn for_test_set(&self) -> Result<impl Fn(Settings) -> Settings + Send + Sync + use<>, String> {
        match self.0.iter().find(|(name, _)| is_among(&PER_MEMBER, name)) {
            Some((name, _)) => Err(format!("{name}: a test set chooses this itself")),
            None => Ok(self.applier()),
        }
    }

    /// Returns a function that applies all pairs except those in `PER_MEMBER`.
    fn applier(&self) -> impl Fn(Settings) -> Settings + Send + Sync + use<> {
        let named = self.clone();
        move |mut settings: Settings| {
            // Apply the settings of `Replicated` now, so that a later call of a `Settings` method can
            // override them.
            for (name, value) in named.replicated_pairs() {
                settings.config.0.set(name, name, value.as_ref()).expect("it was checked");
            }
            let named = named.clone();
            settings.setup(move |mut setup| {
                for (name, value) in named.setup_pairs() {
                    setup = setup.set(name, value).expect("it was checked");
                }
                setup
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::node::replicated::KEY_COST;
    use crate::settings::ConfigBuilder;

    fn settings(more: &[(&str, &str)]) -> Result<Settings, String> {
        named(more)?.settings()
    }

    #[test]
    fn a_restore_is_the_same_for_all_members_and_found_by_their_start() {
        let restore = |more| named(more).unwrap().for_restore();
        assert_eq!(restore(&[("client_address", "http://a")]), restore(&[]));
        assert!(
            restore(&[("MemberIdInWorkingDir", "off")])
                .unwrap_err()
                .starts_with("member_id_in_working_dir is off")
        );
    }

    fn named(more: &[(&str, &str)]) -> Result<Named, String> {
        let usual = [("Directory", "d"), ("ID", " 1"), ("members", "1@h:4000, 2@h:4002;\r\n3@h:4004\n")];
        let pairs = usual.iter().chain(more).map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Named::new(pairs.collect())
    }

    #[test]
    fn no_store_is_made_on_a_volume_that_is_missing() {
        let place = tempfile::tempdir().unwrap();
        let make =
            |name| named(&[("directory", place.path().join(name).to_str().unwrap())]).unwrap().make_store();
        assert!(make("volume/data").unwrap_err().contains("volume"));
        assert_eq!([make("data"), make("data")], [(); 2].map(|()| Ok(place.path().join("data/1.store"))));
    }

    #[test]
    fn founders_wait_unless_a_setting_says_otherwise() {
        let waits = |more| settings(more).unwrap().into_setup().unwrap().config().wait_for_all_founders;
        assert!(waits(&[]));
        assert!(!waits(&[("WaitForAllFounders", "False")]));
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
        ] {
            let error = settings(&[(name, value)]).unwrap_err();
            assert!(error.contains(name), "{name}: {error}");
        }
        assert!(settings(&[("Address", "h:4000")]).unwrap_err().starts_with("set either members"));
    }
}
