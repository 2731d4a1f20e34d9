//! What a replica tells a tool about its state, and about differences between the members.

use bytes::{BufMut as _, BytesMut};

use super::{put_text, read_text};
use crate::types::Decree;
use crate::wire::codec::Reader;
use crate::wire::parcel::{Body as _, Field};
use crate::wire::{DecodeError, ServiceReport};

/// A replica's report of what it has executed, and of the differences that it has found between members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Findings {
    /// Pairs of a decree and the replica's running checksum of all requests up to that decree, in ascending
    /// order.
    pub requests: Vec<(Decree, u64)>,
    /// The report of the replica's application, if that application is a `Replicated`.
    pub service: Option<ServiceReport>,
    /// Whether the member's build of the service can compute a digest.
    pub has_digest: bool,
    /// The differences that the replica has found, one on each line.
    pub differences: String,
    /// True if the replica has stopped because of a difference that is listed in `differences`.
    pub has_stopped: bool,
    /// The replica waits for an operator's repair to end.
    pub is_under_repair: bool,
    /// True if the replica has identified the first command for which the members' answers differ.
    pub knows_position: bool,
    /// True if the timestamp of the last applied entry is well ahead of the clocks of a majority.
    pub is_time_ahead: bool,
    /// The version and commit of the replica's library.
    pub release: String,
    /// The fingerprints of the secrets that the replica accepts, with the one that it presents first. Empty
    /// without a secret, and from release 2.0.0.
    pub secrets: Vec<u32>,
    /// The replica's setting `lead_priority`, unless that has its default [V7-71].
    pub lead_priority: Option<u32>,
}

/// The fields of `ServiceReport` that are not encoded with the report, because other fields have their fixed
/// places directly after it. They follow at the end of the answer, but tools get only `state`, `checked`,
/// `failed_digest` and `max_set_version`.
const LATER_FIELDS: &[&str] = &[
    "state",
    "digest_took",
    "checked",
    "failed_digest",
    "max_set_version",
    "has_way_back",
    "max_by_order",
    "ordered_version",
];

impl Findings {
    pub(super) fn put(&self, out: &mut BytesMut) {
        self.requests.put(out);
        put_text(&self.differences, out);
        for flag in [self.has_digest, self.has_stopped, self.is_under_repair] {
            flag.put(out);
        }
        // The report has the encoding of an `Option`, but without its `LATER_FIELDS`.
        out.put_u8(self.service.is_some().into());
        if let Some(report) = &self.service {
            report.put_without(LATER_FIELDS, out);
        }
        for flag in [self.knows_position, self.is_time_ahead] {
            flag.put(out);
        }
        put_text(&self.release, out);

        // The `LATER_FIELDS`, the secrets and the priority. The answer ends where nothing more is to be said.
        let secrets = Some(self.secrets.clone()).filter(|secrets| !secrets.is_empty());
        let reaches_secrets = secrets.is_some() || self.lead_priority.is_some();
        if let Some(report) = &self.service {
            if report.state.is_some() || reaches_secrets {
                report.state.put(out);
            }
            if report.state.is_some() {
                report.checked.put(out);
                report.failed_digest.put(out);
                report.max_set_version.put(out);
            }
        }
        if reaches_secrets {
            secrets.put(out);
        }
        if self.lead_priority.is_some() {
            self.lead_priority.put(out);
        }
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Findings, DecodeError> {
        let mut findings = Findings {
            requests: Field::read(reader)?,
            differences: read_text(reader)?,
            has_digest: Field::read(reader)?,
            has_stopped: Field::read(reader)?,
            is_under_repair: Field::read(reader)?,
            service: read_report(reader)?,
            knows_position: Field::read(reader)?,
            is_time_ahead: Field::read(reader)?,
            release: read_text(reader)?,
            secrets: Vec::new(),
            lead_priority: None,
        };
        // The `LATER_FIELDS` are `Option`s, which decode as `None` if the answer has ended.
        if let Some(report) = &mut findings.service {
            report.state = Field::read(reader)?;
            if report.state.is_some() {
                report.checked = Field::read(reader)?;
                report.failed_digest = Field::read(reader)?;
                report.max_set_version = Field::read(reader)?;
            }
        }
        findings.secrets = Option::read(reader)?.unwrap_or_default();
        findings.lead_priority = Field::read(reader)?;
        Ok(findings)
    }
}

/// Reads the optional report, without its `LATER_FIELDS`.
fn read_report(reader: &mut Reader<'_>) -> Result<Option<ServiceReport>, DecodeError> {
    let is_present = reader.u8("presence of a report")? != 0;
    if !is_present {
        return Ok(None);
    }
    Ok(Some(ServiceReport::read_without(LATER_FIELDS, reader)?))
}
