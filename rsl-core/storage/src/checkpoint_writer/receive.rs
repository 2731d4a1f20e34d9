//! Receives the copy of another member's checkpoint: first the header, then the body [STOR-53].

use std::io::{self, Read};

use bytes::Bytes;

use super::{CopyRequest, PublishError, TempFile};
use crate::checkpoint_reader::check_decree;
use crate::engine::CheckpointInfo;
use crate::format::{CheckpointHeader, HeaderError, PAGE};
use crate::types::Decree;

/// Receives the header. Also returns the size of the file, if that is known.
pub(crate) fn begin_copy(
    source: &mut dyn Read,
    request: CopyRequest,
) -> Result<(CheckpointHeader, Option<u64>), PublishError> {
    let mut header = receive_header(source, request.max_header)?;
    check_decree(&header, request.decree)?;
    let expected = expected_size(&header, request.size)?;
    header.raise_promised(request.promised);
    Ok((header, expected))
}

/// Receives the rest of a checkpoint file, starting at the offset `received`, and gives the file its final
/// name.
pub(crate) fn finish_copy(
    mut temp_file: TempFile<'_>,
    header: &CheckpointHeader,
    mut received: u64,
    expected: Option<u64>,
    request: CopyRequest,
    source: &mut dyn Read,
) -> Result<CheckpointInfo, PublishError> {
    temp_file.file.write_at(0, &header.encode()?)?;
    let mut buffer = vec![0; 256 * 1024];
    while expected.is_none_or(|expected| received < expected) {
        let remaining = expected.map_or(u64::MAX, |expected| expected - received);
        let wanted = usize::try_from(remaining).unwrap_or(usize::MAX).min(buffer.len());
        let count = match source.read(&mut buffer[..wanted]) {
            Ok(0) => break,
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => {
                temp_file.keep_for_resuming();
                return Err(error.into());
            }
        };
        temp_file.write_at(received, &buffer[..count])?;
        received += count as u64;
    }
    if let Some(expected) = expected {
        if received != expected {
            temp_file.keep_for_resuming();
            return Err(PublishError::Short { expected, received });
        }
        // A checkpoint without blocks does not record its own size. If the sender has more bytes than it
        // announced, the true size is unknown [HARD-391].
        if header.block_size == 0 && source.read(&mut [0]).is_ok_and(|count| count > 0) {
            return Err(PublishError::Long { announced: received });
        }
    }
    temp_file.publish(request.decree, request.promised)
}

/// The exact size of the expected file, if it is known [HARD-47].
fn expected_size(header: &CheckpointHeader, announced: u64) -> Result<Option<u64>, PublishError> {
    let is_announced = announced != 0;
    // Only a checkpoint with blocks states its own size.
    if header.block_size > 0 {
        if is_announced && announced != header.size {
            return Err(PublishError::Announced { announced, header: header.size });
        }
        return Ok(Some(header.size));
    }
    if is_announced {
        return Ok(Some(announced));
    }
    // The size may be unknown only for checkpoint 0, because the process that bootstraps may not know it.
    if header.executed == Decree::ZERO { Ok(None) } else { Err(PublishError::UnknownSize) }
}

fn receive_header(source: &mut dyn Read, max_length: u64) -> Result<CheckpointHeader, PublishError> {
    let mut bytes = Vec::new();
    source.take(PAGE).read_to_end(&mut bytes)?;
    let page = Bytes::from(bytes);
    let length = CheckpointHeader::length_from(&page, max_length)?;
    let mut bytes = Vec::from(page);
    // The buffer grows only with bytes that actually arrive.
    source.take(length - PAGE).read_to_end(&mut bytes)?;
    let received = bytes.len() as u64;
    if received < length {
        return Err(PublishError::Short { expected: length, received });
    }
    let header = CheckpointHeader::decode(&bytes.into())?;
    if header.encoded_len() != length {
        // The header's length field is wrong, so a reader would look for the body at the wrong
        // offset [STOR-32].
        return Err(HeaderError::Length(length).into());
    }
    Ok(header)
}
