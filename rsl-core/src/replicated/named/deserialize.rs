//! Reads [`Settings`] from a service's own file, as the pairs that [`Settings::named`] takes.

use std::fmt;

use serde::de::{
    self, Deserialize, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Unexpected, Visitor,
};

use super::{Settings, is_among};
use crate::settings::Setting;

impl<'de> Deserialize<'de> for Settings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Settings, D::Error> {
        deserializer.deserialize_map(Table)
    }
}

struct Table;

impl<'de> Visitor<'de> for Table {
    type Value = Settings;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a table of settings")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut table: A) -> Result<Settings, A::Error> {
        let mut pairs: Vec<(String, String)> = Vec::new();
        while let Some(written) = table.next_key::<String>()? {
            let name = row_name(&written);
            // A table has no order that could say which of two values wins.
            if let Some((earlier, _)) = pairs.iter().find(|(earlier, _)| is_among(&[name], row_name(earlier)))
            {
                return Err(de::Error::custom(format_args!("{written}: {earlier} is the same setting")));
            }
            let value = table.next_value_seed(Text { written: &written, item_end: item_end(name) })?;
            pairs.push((written, value));
        }
        Settings::named(pairs).map_err(de::Error::custom)
    }
}

fn row_name(written: &str) -> &str {
    Setting::find(written).map_or(written, |setting| setting.name)
}

/// What follows each item in the text of this setting. `None` if the setting takes no list.
fn item_end(name: &str) -> Option<char> {
    if is_among(&["members"], name) {
        Some('\n')
    } else if is_among(&["tls_subjects", "tls_thumbprints", "tls_issuers"], name) {
        // A subject may contain a comma.
        Some(';')
    } else if name == "polling" {
        Some(',')
    } else {
        None
    }
}

/// Reads the value of one setting as text.
#[derive(Clone, Copy)]
struct Text<'a> {
    written: &'a str,
    item_end: Option<char>,
}

impl Text<'_> {
    /// Takes a value that the file's format has interpreted. An id must keep its spelling, which `1.10` and
    /// YAML's `no` have lost.
    fn interpreted<E: de::Error>(self, value: impl ToString, kind: Unexpected<'_>) -> Result<String, E> {
        if is_among(&["id", "preferred_primary"], self.written) {
            return Err(E::invalid_type(kind, &&*format!("a text in quotes for {}", self.written)));
        }
        Ok(value.to_string())
    }
}

impl<'de> DeserializeSeed<'de> for Text<'_> {
    type Value = String;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<String, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Text<'_> {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.item_end.is_some() { "a text or a list" } else { "a single value" };
        write!(f, "{kind} for {}", self.written)
    }

    fn visit_str<E>(self, text: &str) -> Result<String, E> {
        Ok(text.to_owned())
    }

    fn visit_i64<E>(self, number: i64) -> Result<String, E> {
        Ok(number.to_string())
    }

    fn visit_u64<E>(self, number: u64) -> Result<String, E> {
        Ok(number.to_string())
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<String, E> {
        self.interpreted(number, Unexpected::Float(number))
    }

    fn visit_bool<E: de::Error>(self, is_on: bool) -> Result<String, E> {
        self.interpreted(is_on, Unexpected::Bool(is_on))
    }

    fn visit_unit<E>(self) -> Result<String, E> {
        Ok(String::new())
    }

    fn visit_none<E>(self) -> Result<String, E> {
        Ok(String::new())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<String, A::Error> {
        let Some(item_end) = self.item_end else {
            return Err(de::Error::invalid_type(Unexpected::Seq, &self));
        };
        let mut text = String::new();
        while let Some(item) = list.next_element_seed(Text { item_end: None, ..self })? {
            text.push_str(&item);
            text.push(item_end);
        }
        // A blank value would turn the setting off, even if it is TLS.
        if text.trim().is_empty() {
            return Err(de::Error::custom(format_args!("{}: the list is empty", self.written)));
        }
        Ok(text.trim_end_matches(',').to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Setup;

    fn from_toml(more: &str) -> Result<Setup, String> {
        #[derive(serde::Deserialize)]
        struct Service {
            rsl: Settings,
        }
        let members = "members = [\r\n  '1@h:4000',\r\n  # '2@h:4002',\r\n  '3@h:4004',\r\n]";
        let text = format!("[rsl]\r\ndirectory = 'd'\r\nid = 1\r\n{members}\r\n{more}");
        let service: Service = toml::from_str(&text).map_err(|error| error.message().to_owned())?;
        Ok(service.rsl.into_setup().unwrap())
    }

    /// [DEC-30]
    #[test]
    fn a_file_gives_the_same_settings_as_names() {
        let more = "election-delay = '3 s'\nmax_logs = 3\ntrunks = false\npolling = [2, 3]\n\
                    heartBeatIntervalSec = 0.5\ntls_subjects = ['Set, Inc.']";
        let by_name = Settings::named([
            ("directory", "d"),
            ("id", "1"),
            ("members", "1@h:4000\n#2@h:4002\n3@h:4004"),
            ("election_delay", "3 s"),
            ("max_logs", "3"),
            ("trunks", "off"),
            ("polling", "2,3"),
            ("heartbeat_interval", "500 ms"),
            ("tls_subjects", "Set, Inc.;"),
        ]);
        let by_name = by_name.unwrap().into_setup().unwrap();
        let by_file = from_toml(more).unwrap();
        assert_eq!((&by_file.config, &by_file.members), (&by_name.config, &by_name.members));
        assert_eq!(by_file.members.unwrap().nodes.len(), 2);
    }

    /// [DEC-30]
    #[test]
    fn a_file_is_checked_as_strictly_as_names() {
        for (line, cause) in [
            ("elektion_delay = '3 s'", "there is no setting \"elektion_delay\""),
            ("election_delay = 3", "election_delay is \"3\", expected is a time"),
            ("max_logs = -1", "max_logs is -1, allowed is 1"),
            ("max_logs = [1]", "expected a single value for max_logs"),
            ("max_logs = 3\nm_maxLogs = 4", "is the same setting"),
            ("tls_thumbprints = []", "tls_thumbprints: the list is empty"),
            ("preferred_primary = 1.10", "expected a text in quotes for preferred_primary"),
            ("journal = '\"j\"'", "journal is in quotes"),
            ("[rsl.tls]\nsubjects = 'a'", "expected a single value for tls"),
        ] {
            let error = from_toml(line).unwrap_err();
            assert!(error.contains(cause), "{line}: {error}");
        }
        let missing = serde_json::from_str::<Settings>(r#"{"directory": "d", "id": null}"#).unwrap_err();
        assert!(missing.to_string().starts_with("id is not set"), "{missing}");
    }
}
