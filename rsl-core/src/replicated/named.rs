//! Settings as pairs of a name and a text, as a configuration has them.

use std::fmt::Display;
use std::path::PathBuf;

use super::{Member, Settings};
use crate::node::replicated::KEY_COST;
use crate::replica::ByteSize;
use crate::settings::{check, letters, parse};
use crate::types::MemberId;

/// Those of the member. A test set chooses them itself.
const OWN: [&str; 6] = ["directory", "store", "id", "members", "address", "client_address"];
/// The others that are not in the table of settings.
const MORE: [&str; 4] = ["read_timeout", "stream_memory", "key_memory", "stop_host"];

/// Settings by name. Of two with the same name the later one counts. Each error begins with the name as it was written.
#[derive(Clone, Debug)]
pub struct Named(Vec<(String, String)>);

fn is_among(names: &[&str], name: &str) -> bool {
    names.iter().any(|known| letters(known) == letters(name))
}

impl Named {
    /// # Errors
    /// When a name is unknown, or a value of the table of settings is wrong.
    pub fn new(pairs: Vec<(String, String)>) -> Result<Named, String> {
        let named = Named(pairs);
        named
            .of_table()
            .try_for_each(|(name, value)| check(name, value))
            .map_err(|error| error.to_string())?;
        Ok(named)
    }

    fn of_table(&self) -> impl Iterator<Item = &(String, String)> {
        self.0.iter().filter(|(name, _)| !is_among(&OWN, name) && !is_among(&MORE, name))
    }

    /// `None` if it is missing or blank.
    fn get<T, E: Display>(
        &self,
        name: &str,
        read: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, String> {
        let found = self.0.iter().rfind(|(written, _)| is_among(&[name], written));
        found
            .filter(|(_, value)| !value.trim().is_empty())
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

    /// Makes the directory for a state on disk, unless it exists.
    ///
    /// # Errors
    /// When its parent is missing, or that of `directory`: a volume may not be mounted yet.
    pub fn make_store(&self) -> Result<PathBuf, String> {
        let (directory, id) = (self.directory()?, self.id()?);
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
        let (id, client) = (self.id()?, self.text("client_address").unwrap_or_default());
        let list = |text: &str| {
            let mut members = Member::list(text)?;
            let own = members.iter_mut().find(|member| member.id() == id);
            let own = own.ok_or_else(|| format!("this member has the id {id}, which is not in the list"))?;
            *own = own.clone().with_client_address(client);
            Ok::<_, String>(members)
        };
        Ok(self.get("members", list)?.unwrap_or_default())
    }

    /// All settings of a member. Its founders wait for each other, unless a setting says otherwise.
    ///
    /// # Errors
    /// When one is missing or wrong.
    pub fn settings(&self) -> Result<Settings, String> {
        let (directory, id, members) = (self.directory()?, self.id()?.to_string(), self.members()?);
        let settings = match (self.get("address", |address| Member::new(&id, address))?, members.is_empty()) {
            (None, false) => Settings::new(directory, &id, &members).map_err(|error| error.to_string())?,
            (Some(own), true) => Settings::joining(
                directory,
                own.with_client_address(self.text("client_address").unwrap_or_default()),
            ),
            _ => {
                return Err("set either members, to found a set (1@HOST:PORT,2@HOST:PORT), or address, to join one (HOST:PORT)"
                    .to_owned());
            }
        };
        Ok(self.adjust()?(settings.wait_for_all_founders()).setup(crate::replica::Setup::environment))
    }

    /// The directory, the id and the members for a restore.
    ///
    /// # Errors
    /// When a start with these settings would fail, or would not find the restored files and found an empty set.
    pub fn for_restore(&self) -> Result<(PathBuf, MemberId, Vec<Member>), String> {
        let setup = self.settings()?.into_setup().map_err(|error| error.to_string())?;
        if !setup.config().member_id_in_working_dir {
            return Err("member_id_in_working_dir is off, but a restore writes into a directory with the id of the member".to_owned());
        }
        // All members must write the same set. Each announces its client address when it runs.
        let members: Vec<_> =
            self.members()?.into_iter().map(|member| member.with_client_address("")).collect();
        if members.is_empty() {
            return Err("members is not set: it lists the members of the new set".to_owned());
        }
        Ok((self.directory()?, self.id()?, members))
    }

    /// What they change in the settings of a test set.
    ///
    /// # Errors
    /// When one is wrong, or belongs to a single member.
    pub fn for_test_set(&self) -> Result<impl Fn(Settings) -> Settings + Send + Sync + use<>, String> {
        match self.0.iter().find(|(name, _)| is_among(&OWN, name)) {
            Some((name, _)) => Err(format!("{name}: a test set chooses this itself")),
            None => self.adjust(),
        }
    }

    fn adjust(&self) -> Result<impl Fn(Settings) -> Settings + Send + Sync + use<>, String> {
        let read_timeout = self.get("read_timeout", parse)?;
        let memory = self.get("stream_memory", parse::<ByteSize>)?;
        let key_memory = self.get("key_memory", |text| match parse::<ByteSize>(text) {
            Ok(size) if size.as_bytes() < KEY_COST => Err(format!("one key needs {KEY_COST} bytes")),
            size => size.map(ByteSize::as_bytes).map_err(|error| error.to_string()),
        })?;
        let stops_host = self.get("stop_host", parse)?;
        let of_table: Vec<_> = self.of_table().cloned().collect();
        Ok(move |mut settings: Settings| {
            settings.read_timeout = read_timeout.unwrap_or(settings.read_timeout);
            settings.stream_memory = memory
                .map_or(settings.stream_memory, |size| size.as_bytes().try_into().unwrap_or(usize::MAX));
            settings.key_memory = key_memory.unwrap_or(settings.key_memory);
            settings.stops_host = stops_host.unwrap_or(settings.stops_host);
            let of_table = of_table.clone();
            settings.setup(move |setup| {
                of_table
                    .iter()
                    .fold(setup, |setup, (name, value)| setup.set(name, value).expect("it was checked"))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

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
        assert_eq!(settings.read_timeout, Duration::from_secs(2));
        let setup = settings.into_setup().unwrap();
        assert_eq!(setup.config().election_delay, Duration::from_secs(3));
        assert_eq!(setup.client_address.as_deref(), Some(&b"http://a"[..]));
        assert_eq!(setup.members.unwrap().nodes.len(), 3);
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
