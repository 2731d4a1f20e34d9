//! The body of a checkpoint, which holds the application's bytes: either without structure (raw), or in
//! blocks with a checksum each [STOR-41] [STOR-42].

/// The size of a checkpoint block from version 4 on, including its checksum.
pub const BLOCK_SIZE: u32 = 4_194_304;
/// The size of the checksum at the end of each block.
pub const BLOCK_CHECKSUM: u64 = 8;
/// The largest block size that a reader accepts [HARD-54].
const MAX_BLOCK_SIZE: u32 = 67_108_864;

/// Layout of a checkpoint's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyLayout {
    /// The offset of the body in the file.
    start: u64,
    /// The size of a block, or 0 if the body is not divided into blocks.
    block: u64,
}

/// The part of a body that is read at once: one block without its checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Block {
    /// The offset of the block's first byte in the application's data.
    pub data_offset: u64,
    /// The offset of the block's first byte in the file.
    pub file_offset: u64,
    /// The length of the block's data. The checksum follows the data.
    pub length: u64,
}

/// Why the block size or file size of a checkpoint is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BodyError {
    /// The block size is neither 0 nor a multiple of 512 in 512..=67108864 [HARD-54].
    #[error("block size {0} is not usable")]
    BlockSize(u32),
    /// The file ends before its body starts.
    #[error("the file has {0} bytes, less than its header")]
    NoBody(u64),
    /// The last block is too short for a checksum and one byte of data [STOR-45].
    #[error("the last block has {0} bytes, less than a checksum and a byte of data")]
    ShortBlock(u64),
}

impl BodyLayout {
    /// Creates the layout of a body that starts at offset `start` and has blocks of `block_size` bytes. A
    /// `block_size` of 0 means that the body is not divided into blocks.
    ///
    /// # Errors
    /// If the block size is invalid.
    pub const fn new(start: u64, block_size: u32) -> Result<BodyLayout, BodyError> {
        if !block_size.is_multiple_of(512) || block_size > MAX_BLOCK_SIZE {
            return Err(BodyError::BlockSize(block_size));
        }
        Ok(BodyLayout { start, block: block_size as u64 })
    }

    /// The offset of the body in the file.
    #[must_use]
    pub const fn start(&self) -> u64 {
        self.start
    }

    /// Whether the body has blocks with checksums.
    #[must_use]
    pub const fn has_blocks(&self) -> bool {
        self.block > 0
    }

    /// The number of data bytes in a full block; `None` for a body without blocks.
    #[must_use]
    pub const fn block_data(&self) -> Option<u64> {
        if self.block > 0 { Some(self.block - BLOCK_CHECKSUM) } else { None }
    }

    /// The size of a file with `data` bytes of application data [STOR-44].
    #[must_use]
    pub const fn file_size(&self, data: u64) -> u64 {
        let Some(data_per_block) = self.block_data() else { return self.start.saturating_add(data) };
        let blocks = data / data_per_block;
        let remainder = data % data_per_block;
        let last = if remainder > 0 { remainder + BLOCK_CHECKSUM } else { 0 };
        self.start.saturating_add(blocks.saturating_mul(self.block)).saturating_add(last)
    }

    /// The number of bytes of application data in a file of `size` bytes [STOR-45] [STOR-47].
    ///
    /// # Errors
    /// If a file of that size cannot contain this body.
    pub const fn data_len(&self, size: u64) -> Result<u64, BodyError> {
        let Some(body) = size.checked_sub(self.start) else { return Err(BodyError::NoBody(size)) };
        let Some(data_per_block) = self.block_data() else { return Ok(body) };
        let blocks = body / self.block;
        let remainder = body % self.block;
        match remainder {
            0 => Ok(blocks * data_per_block),
            1..=BLOCK_CHECKSUM => Err(BodyError::ShortBlock(remainder)),
            _ => Ok(blocks * data_per_block + remainder - BLOCK_CHECKSUM),
        }
    }

    /// Returns the block that contains byte `position` of the application's data, whose total length is
    /// `data`. Returns `None` if `position` is past the end or the body has no blocks.
    #[must_use]
    pub fn block_at(&self, position: u64, data: u64) -> Option<Block> {
        let data_per_block = self.block_data()?;
        if position >= data {
            return None;
        }
        let index = position / data_per_block;
        let data_offset = index * data_per_block;
        Some(Block {
            data_offset,
            file_offset: self.start + index * self.block,
            length: data_per_block.min(data - data_offset),
        })
    }
}
