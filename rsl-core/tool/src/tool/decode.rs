//! `rsl decode`: decodes message bytes into their fields, one JSON value per line.

use std::io::{self, BufRead, BufWriter, Read, Write};
use std::process::ExitCode;

use bytes::Bytes;
use rsl_core_protocol::format::round_to_page;
use rsl_core_protocol::wire::{
    DecodeError, EncodeError, Message, Named, PacketDecoder, encode_packet, packet_limit,
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::common::output;
use crate::common::text_input::{self, HexError};
use crate::tool::fields::{contents, message_fields};

/// The message limit of a replica with default settings, in MiB [WIRE-50].
const MESSAGE_MIB: u64 = 100;
/// Longest input line in bytes: the largest packet in hex, and room for the rest of the object.
const MAX_LINE: u64 = 2 * packet_limit(MESSAGE_MIB) + 64 * 1024;

/// Decode messages: JSON lines {"name","hex","kind"} on stdin, one JSON line for each on stdout.
///
/// `hex` accepts the usual forms: 0300, 03 00, 03:00, 0x03, 0x00. Blank lines produce no output. `kind` is
/// `message` (bare bytes), `packet` (with the 20-byte packet header) or `disk` (padded to 512-byte pages).
/// Output: {"name","ok":true,"message","fields","reencoded"} or {"name","ok":false,"error"}. `message` is the
/// name of the message. For one that travels inside a legacy message, `fields` shows that envelope, and
/// `contents` what it adds. `ok` is the result of the parser: a message with a wrong checksum still decodes,
/// a packet with a wrong checksum does not.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Accepted for uniformity; the output is always JSON.
    #[arg(long)]
    json: bool,
}

impl Args {
    /// Answers each line of stdin, and stops early if stdout is closed. Fails if stdin cannot be
    /// read.
    pub fn run(self) -> ExitCode {
        let input = text_input::stream(io::stdin().lock());
        match answer_lines(input, BufWriter::new(output::Stdout), output::is_open) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                output::print_error(format_args!("rsl decode: {error}"));
                ExitCode::FAILURE
            }
        }
    }
}

/// How the message on an input line is framed.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    /// A bare message.
    Message,
    /// A message in a packet.
    Packet,
    /// A message padded with zeros to whole pages.
    Disk,
}

/// A line of input.
#[derive(Debug, Deserialize)]
struct Request {
    hex: String,
    kind: Kind,
}

/// Why a line could not be decoded.
#[derive(Debug, thiserror::Error)]
enum LineError {
    #[error("the line is longer than {MAX_LINE} bytes")]
    TooLong,
    #[error("malformed input line: {0}")]
    Json(#[from] serde_json::Error),
    #[error("malformed hex: {0}")]
    Hex(#[from] HexError),

    #[error("{0}")]
    Decode(#[from] DecodeError),
    #[error("cannot encode again: {0}")]
    Encode(#[from] EncodeError),
    #[error("the packet is incomplete: {0} bytes")]
    IncompletePacket(usize),
    #[error("{0} bytes follow the packet")]
    BytesAfterPacket(usize),
}

/// Answers each line of `input`, for as long as `has_reader` says that the output has a reader.
fn answer_lines(
    mut input: impl BufRead,
    mut output: impl Write,
    has_reader: impl Fn() -> bool,
) -> io::Result<()> {
    let mut line = Vec::new();
    let mut number = 0;
    while let Some(is_whole) = read_line(&mut input, &mut line, MAX_LINE)? {
        number += 1;
        let answers = if is_whole {
            answers_for(&line, number)
        } else {
            vec![refusal(Value::Null, &LineError::TooLong)]
        };
        for answer in answers {
            serde_json::to_writer(&mut output, &answer)?;
            output.write_all(b"\n")?;
            // Flush each answer, because the caller may wait for it before sending the next line.
            output.flush()?;
        }
        if !has_reader() {
            break;
        }
    }
    Ok(())
}

/// Reads one line into `line`, without its terminator. Returns `None` at the end of the input.
/// Returns `Some(false)` if the line is longer than `limit` bytes, and keeps only its start.
fn read_line(input: &mut impl BufRead, line: &mut Vec<u8>, limit: u64) -> io::Result<Option<bool>> {
    line.clear();
    if input.by_ref().take(limit + 1).read_until(b'\n', line)? == 0 {
        return Ok(None);
    }
    let is_terminated = line.pop_if(|last| *last == b'\n').is_some();
    if !is_terminated {
        // Discard the rest of a line that is too long.
        input.skip_until(b'\n')?;
    }
    Ok(Some(line.len() as u64 <= limit))
}

/// Returns the answers for input line `number`. Usually there is one. A blank line or a lone `[` or
/// `]` has none, and input with CR line endings can have several.
fn answers_for(line: &[u8], number: usize) -> Vec<Value> {
    // Each line is parsed separately, so errors say "line 1". Substitute the real line number.
    let with_line_number = |mut answer: Value| {
        if let Some(Value::String(error)) = answer.get_mut("error") {
            *error = error.replacen("line 1 ", &format!("line {number} "), 1);
        }
        answer
    };
    match text_input::decode_part(line) {
        Ok(text) => {
            // The input may be a JSON array with one element on each line.
            let lines = text.lines().map(str::trim).filter(|line| !matches!(*line, "" | "[" | "]"));
            lines.map(|line| with_line_number(answer(line.strip_suffix(',').unwrap_or(line)))).collect()
        }
        Err(error) => vec![with_line_number(refusal(Value::Null, &error))],
    }
}

fn answer(line: &str) -> Value {
    let input: Value = match serde_json::from_str(line) {
        Ok(input) => input,
        Err(error) => return refusal(Value::Null, &LineError::Json(error)),
    };
    let name = input.get("name").cloned().unwrap_or_default();
    match decode(input) {
        Ok((message, reencoded)) => {
            let fields = message_fields(&message);
            let named = Named::from(message);
            let kind = named.kind().to_string();
            let reencoded = hex::encode(reencoded);
            let mut answer = json!({ "name": name, "ok": true, "message": kind, "fields": fields, "reencoded": reencoded });
            if let Some(contents) = contents(&named) {
                answer["contents"] = contents;
            }
            answer
        }
        Err(error) => refusal(name, &error),
    }
}

fn refusal(name: Value, error: &impl ToString) -> Value {
    json!({ "name": name, "ok": false, "error": error.to_string() })
}

/// Decodes the message on a line. Also returns the bytes that this library encodes it as.
fn decode(input: Value) -> Result<(Message, Bytes), LineError> {
    let Request { hex, kind } = serde_json::from_value(input)?;
    let bytes = Bytes::from(text_input::parse_hex(&hex)?);
    match kind {
        Kind::Message => {
            // The bytes may be a bare message, or the payload of a packet.
            let message = Message::decode(&bytes).or_else(|_| Message::decode_packet_payload(&bytes))?;
            let reencoded = message.encode_announcing(None)?;
            Ok((message, reencoded))
        }
        Kind::Packet => {
            let mut decoder = PacketDecoder::new(packet_limit(MESSAGE_MIB));
            decoder.feed(&bytes);
            let payload = decoder.poll()?.ok_or(LineError::IncompletePacket(bytes.len()))?;
            if decoder.buffered() > 0 {
                return Err(LineError::BytesAfterPacket(decoder.buffered()));
            }
            let message = Message::decode_packet_payload(&payload)?;
            let reencoded = encode_packet(&message.encode_announcing(None)?)?;
            Ok((message, reencoded))
        }
        Kind::Disk => {
            let message = Message::decode(&bytes)?;
            let mut padded = message.encode()?.to_vec();
            let length = padded.len() as u64;
            padded.extend((length..round_to_page(length)).map(|_| 0));
            Ok((message, padded.into()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The answers to lines of input.
    fn answers(input: &[u8]) -> Vec<Value> {
        let mut output = Vec::new();
        answer_lines(text_input::stream(input), &mut output, || true).unwrap();
        let lines = output.split_inclusive(|&byte| byte == b'\n');
        lines.map(|line| serde_json::from_slice(line).unwrap()).collect()
    }

    /// The bytes of a version 3 Prepare.
    const PREPARE: &str = "0300380000000000000000000000cefa0df00300020000000000000064000000000000000100000007\
                           000000020000000000000000000000";

    /// Different hex notations, text encodings and blank lines all decode to the same fields.
    #[test]
    fn input_may_be_typed_and_saved_by_any_program() {
        let spaced: Vec<&str> = (0..PREPARE.len()).step_by(2).map(|at| &PREPARE[at..at + 2]).collect();
        let spellings = [
            spaced.join(" "),
            spaced.join(":"),
            format!("0x{}", spaced.join(", 0x")),
            PREPARE.to_uppercase(),
        ];
        let lines = spellings.map(|hex| json!({ "name": "ü", "kind": "message", "hex": hex }).to_string());
        for ends in ["\n", "\r\n", "\r"] {
            let text = format!("\u{FEFF}{ends}{}{ends}{ends}  {ends}", lines.join(ends));
            let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            for input in [text.as_bytes(), &utf16] {
                let answers = answers(input);
                assert_eq!(answers.len(), lines.len(), "{ends:?}: {answers:?}");
                assert!(answers.iter().all(|answer| answer["name"] == "ü" && answer["reencoded"] == PREPARE));
            }
        }
        let quoted = answers("\n{“name”:1}\n".as_bytes()).remove(0);
        let error = quoted["error"].as_str().unwrap();
        assert!(error.ends_with("at line 2 column 2"), "{error}");
        let array = format!("[\n{},\n{}\n]\n", lines[0], lines[1]);
        assert_eq!(answers(array.as_bytes()).len(), 2);
    }

    /// Every non-blank line gets exactly one answer, which echoes its name [WIRE-74] [WIRE-18].
    #[test]
    fn every_line_has_its_answer() {
        let lines = [
            format!(r#"{{"name":"good","kind":"message","hex":"{PREPARE}"}}"#),
            format!(r#"{{"name":17,"kind":"message","hex":"{}","more":[]}}"#, PREPARE.to_uppercase()),
            format!(r#"{{"name":"cut","kind":"message","hex":"{}"}}"#, &PREPARE[..60]),
            format!(r#"{{"name":"kind","kind":"letter","hex":"{PREPARE}"}}"#),
            format!(r#"{{"kind":"message","hex":"{PREPARE}"}}"#),
            r#"{"name":"odd","kind":"message","hex":"030"}"#.to_owned(),
            r#"{"name":"no hex","kind":"message","hex":"zz"}"#.to_owned(),
            r#"{"name":"none","kind":"disk"}"#.to_owned(),
            r#"{"name":"empty","kind":"packet","hex":""}"#.to_owned(),
            String::new(),
            "[]".to_owned(),
            "null".to_owned(),
            r#"{"name":"open"#.to_owned(),
        ];
        let mut input = lines.join("\n").into_bytes();
        input.extend_from_slice(b"\n\xFF\xFE\n{}");
        let answers = answers(&input);
        let seen: Vec<_> =
            answers.iter().map(|answer| (answer["name"].clone(), answer["ok"] == true)).collect();
        let null = Value::Null;
        let expected = [
            ("good".into(), true),
            (17.into(), true),
            ("cut".into(), false),
            ("kind".into(), false),
            (null.clone(), true),
            ("odd".into(), false),
            ("no hex".into(), false),
            ("none".into(), false),
            ("empty".into(), false),
            (null.clone(), false),
            (null.clone(), false),
            (null.clone(), false),
            (null.clone(), false),
            (null, false),
        ];
        assert_eq!(seen, expected);
        for answer in answers {
            let keys: Vec<_> = answer.as_object().unwrap().keys().map(String::as_str).collect();
            if answer["ok"] == true {
                assert_eq!(keys, ["name", "ok", "message", "fields", "reencoded"]);
                assert_eq!(answer["reencoded"], PREPARE);
                assert_eq!(answer["fields"]["decree"], "0x0000000000000064");
            } else {
                assert_eq!(keys, ["name", "ok", "error"]);
            }
        }
    }

    /// Input of kind `packet` must be exactly one whole packet, and is re-encoded as one [WIRE-45]
    /// [WIRE-49].
    #[test]
    fn packets_are_taken_whole() {
        let packet = hex::encode(encode_packet(&hex::decode(PREPARE).unwrap()).unwrap());
        let verdict = |hex: &str| {
            let line = json!({ "name": "p", "kind": "packet", "hex": hex }).to_string();
            answers(line.as_bytes()).remove(0)
        };
        assert_eq!(verdict(&packet)["reencoded"], packet);
        let wrong_sum = packet.replacen("0300", "0301", 1);
        for bad in [&packet[..packet.len() - 2], &format!("{packet}00"), &wrong_sum, PREPARE] {
            assert_eq!(verdict(bad)["ok"], false, "{bad}");
        }
    }

    #[test]
    fn our_own_messages_have_their_names() {
        use rsl_core::types::{Ballot, Decree, MemberId, ProtocolVersion};

        let member = MemberId::from_number(1);
        let header = rsl_core_protocol::wire::Header::new(
            ProtocolVersion::V6,
            member,
            Decree(5),
            1,
            Ballot::new(7, member),
        );
        let nine = "0x0000000000000009";
        for (named, name, envelope, contents) in [
            (Named::Chosen(header, Decree(9)), "Chosen", 3, json!({ "ballotId": 7, "decree": nine })),
            (Named::ReadIndexQuery(header, 9), "ReadIndexQuery", 6, json!({ "number": nine })),
            (Named::TakeOver(header), "TakeOver", 6, Value::Null),
        ] {
            let hex = hex::encode(Message::from(named).encode().unwrap());
            let answer = answer(&json!({ "kind": "message", "hex": hex }).to_string());
            assert_eq!(answer["message"], name);
            assert_eq!(answer["fields"]["msgId"], envelope);
            assert_eq!(answer["contents"], contents);
            assert_eq!(answer["reencoded"], hex);
        }
    }

    /// [STOR-10]: a record is padded with zeros to whole pages.
    #[test]
    fn records_come_back_with_padding() {
        let padded = format!("{PREPARE:0<1024}");
        let line = json!({ "name": "r", "kind": "disk", "hex": padded }).to_string();
        assert_eq!(answers(line.as_bytes())[0]["reencoded"], padded);
    }

    /// Only the start of an overlong line is kept. The rest is skipped.
    #[test]
    fn long_lines_are_cut() {
        let mut input = &b"12345\n123456\n1234567890\n\n12"[..];
        let mut line = Vec::new();
        let mut seen = Vec::new();
        while let Some(is_whole) = read_line(&mut input, &mut line, 5).unwrap() {
            seen.push((is_whole, line.len()));
        }
        assert_eq!(seen, [(true, 5), (false, 6), (false, 6), (true, 0), (true, 2)]);
    }
}
