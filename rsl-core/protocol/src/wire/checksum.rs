//! The 64-bit checksum of packets, messages and checkpoint blocks.
//!
//! It is a reflected CRC-64 with an unusual polynomial, and the initial register is the polynomial
//! itself [WIRE-53]. Let F(r, B) be the register after processing the bytes B from the initial value r. F is
//! linear, so the checksum of A || B follows from the checksums of A and B alone; [`combine`] computes that.

use std::sync::LazyLock;

use crc_fast::CrcParams;

/// The polynomial P, which is also the checksum of the empty string [WIRE-53] [WIRE-55].
pub(super) const EMPTY: u64 = 0xA795_D0F2_9B4D_CDF8;
/// The polynomial P as CRC catalogues write it, with the highest power first.
const POLYNOMIAL: u64 = EMPTY.reverse_bits();
/// The check value of CRC catalogues: the checksum of the digits 1 to 9.
const CHECK: u64 = 0x69BC_7A5D_9767_AF72;

static PARAMETERS: LazyLock<CrcParams> =
    LazyLock::new(|| CrcParams::new("RSL", 64, POLYNOMIAL, EMPTY, true, 0, CHECK));

/// The checksum of `bytes` [WIRE-53].
#[inline]
#[must_use]
pub fn checksum(bytes: &[u8]) -> u64 {
    advance(EMPTY, bytes)
}

/// The checksum of A || B from the checksum of A, the checksum of B and the length of B [WIRE-56].
#[must_use]
pub fn combine(a: u64, b: u64, length_b: u64) -> u64 {
    // Let F(r, B) be the CRC register after processing the bytes B from the initial value r, and let P be
    // `EMPTY`. Then F(a, B) = F(a xor P, zeroes) xor F(P, B), and each zero byte multiplies the register by
    // x^8.
    let mut register = a ^ EMPTY;
    // Each set bit of the length contributes one factor from `POWERS`.
    let mut length_bits = length_b;
    while length_bits > 0 {
        register = multiply(register, POWERS[length_bits.trailing_zeros() as usize]);
        length_bits &= length_bits - 1;
    }
    register ^ b
}

/// Element k is x^(8 * 2^k). Processing 2^k zero bytes multiplies the CRC register by that value.
static POWERS: [u64; 64] = {
    let mut powers = [0; 64];
    // The bit order is reversed: the top bit stands for x^0, and x^8 is eight bits below it.
    powers[0] = 1 << (63 - 8);
    let mut k = 1;
    while k < 64 {
        powers[k] = multiply(powers[k - 1], powers[k - 1]);
        k += 1;
    }
    powers
};

/// Up to this input length, a table look-up is faster than setting up the vector instructions. Packet headers
/// and typical answers are below this length.
const MAX_TABLE_LEN: usize = 24;

/// `BYTE_TABLES[k][b]` is the CRC register after the byte `b` and `k` zero bytes. So the eight look-ups for a
/// 64-bit word are independent of each other.
static BYTE_TABLES: [[u64; 256]; 8] = {
    let mut products = [[0; 256]; 8];
    let mut index = 0;
    while index < 8 * 256 {
        let row = index / 256;
        let byte = index % 256;
        let before = if row == 0 { byte as u64 } else { products[row - 1][byte] };
        products[row][byte] = multiply(before, POWERS[0]);
        index += 1;
    }
    products
};

/// The product of two polynomials, modulo the polynomial of the checksum.
const fn multiply(a: u64, mut b: u64) -> u64 {
    let mut product = 0;
    let mut bit = 1 << 63;
    while bit != 0 {
        if a & bit != 0 {
            product ^= b;
        }
        b = if b & 1 == 1 { (b >> 1) ^ EMPTY } else { b >> 1 };
        bit >>= 1;
    }
    product
}

/// Feeds `bytes` into a CRC register whose value is `register`, and returns the new value.
#[inline]
fn advance(register: u64, bytes: &[u8]) -> u64 {
    if bytes.len() <= MAX_TABLE_LEN {
        advance_by_table(register, bytes)
    } else {
        advance_by_vectors(register, bytes)
    }
}

/// Like [`advance`], with vector instructions. It needs a large stack frame, which short inputs must not pay
/// for.
#[inline(never)]
fn advance_by_vectors(register: u64, bytes: &[u8]) -> u64 {
    let mut parameters = *PARAMETERS;
    parameters.init = register;
    parameters.init_algorithm = register;
    crc_fast::checksum_with_params(parameters, bytes)
}

/// Like [`advance`], but with table look-ups: first whole words, and then single bytes.
#[inline(never)]
fn advance_by_table(mut register: u64, bytes: &[u8]) -> u64 {
    let (words, tail) = bytes.as_chunks::<8>();
    for word in words {
        // The last byte of the word is followed by no other byte, so it uses the first table.
        let last_byte_first = (register ^ u64::from_le_bytes(*word)).to_be_bytes();
        register = 0;
        for (table, byte) in BYTE_TABLES.iter().zip(last_byte_first) {
            register ^= table[usize::from(byte)];
        }
    }
    for byte in tail {
        let index = register.to_le_bytes()[0] ^ byte;
        register = BYTE_TABLES[0][usize::from(index)] ^ (register >> 8);
    }
    register
}

/// Computes the checksum of bytes that arrive in pieces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checksum {
    register: u64,
}

impl Checksum {
    /// Starts without any bytes.
    #[must_use]
    pub const fn new() -> Checksum {
        Checksum { register: EMPTY }
    }

    /// Continues from a stored checksum [WIRE-56].
    #[must_use]
    pub const fn resume(stored: u64) -> Checksum {
        Checksum { register: stored }
    }

    /// Adds the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.register = advance(self.register, bytes);
    }

    /// Extends the checksum by a block of bytes, given only that block's own checksum and length.
    pub(crate) fn append(&mut self, checksum: u64, length: u64) {
        self.register = combine(self.register, checksum, length);
    }

    /// The checksum of all bytes so far. More may follow.
    #[must_use]
    pub const fn value(&self) -> u64 {
        self.register
    }
}

impl Default for Checksum {
    fn default() -> Self {
        Checksum::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    static REFERENCE: crc::Algorithm<u64> = crc::Algorithm {
        width: 64,
        poly: POLYNOMIAL,
        init: POLYNOMIAL,
        refin: true,
        refout: true,
        xorout: 0,
        check: CHECK,
        residue: 0,
    };

    fn reference(bytes: &[u8]) -> u64 {
        crc::Crc::<u64>::new(&REFERENCE).checksum(bytes)
    }

    /// The definition, bit by bit.
    fn bitwise(register: u64, bytes: &[u8]) -> u64 {
        bytes
            .iter()
            .fold(register, |register, &byte| (register >> 8) ^ table((register ^ u64::from(byte)) & 0xFF))
    }

    fn table(index: u64) -> u64 {
        (0..8).fold(index, |x, _| if x & 1 == 1 { (x >> 1) ^ EMPTY } else { x >> 1 })
    }

    /// [WIRE-54]
    #[test]
    fn the_table_has_its_check_values() {
        for (index, value) in [
            (0, 0),
            (1, 0xC807_DD08_C667_7A5E),
            (2, 0xDF24_1BF4_BA55_6F4D),
            (0x40, 0x53CA_E879_4DA6_E6FC),
            (0x80, EMPTY),
            (0xFF, 0x82E4_2BA4_AFAB_A09A),
        ] {
            assert_eq!(table(index), value, "T[{index:#x}]");
        }
    }

    /// [WIRE-53] [WIRE-55] [WIRE-56]
    #[test]
    fn check_values_agree() {
        let all: Vec<u8> = (0..=255).collect();
        for (input, value) in [
            (&b""[..], 0xA795_D0F2_9B4D_CDF8),
            (b"a", 0xD62B_AFC9_4E21_52F3),
            (b"123456789", CHECK),
            (&all, 0xB901_88FF_122A_BD99),
            (&all[..100], 0x141E_F68C_9DB6_D8AF),
            (&[0; 512], 0xC683_FF70_C656_4603),
            (b"hello state", 0xD0CA_3740_1B67_9068),
        ] {
            assert_eq!(checksum(input), value);
            assert_eq!(reference(input), value);
        }
        let mut resumed = Checksum::resume(0x141E_F68C_9DB6_D8AF);
        resumed.update(&all[100..]);
        assert_eq!(resumed.value(), 0xB901_88FF_122A_BD99);
    }

    proptest! {
        /// [WIRE-53] [WIRE-56]: fast, reference and definition agree, whole, in pieces and combined.
        #[test]
        fn every_way_to_sum_agrees(bytes in proptest::collection::vec(any::<u8>(), 0..3000), cut: u16) {
            let (a, b) = bytes.split_at(usize::from(cut) % (bytes.len() + 1));
            let whole = checksum(&bytes);
            prop_assert_eq!(whole, reference(&bytes));
            prop_assert_eq!(whole, bitwise(EMPTY, &bytes));
            let mut pieces = Checksum::new();
            pieces.update(a);
            prop_assert_eq!(bitwise(pieces.value(), b), whole);
            pieces.update(b);
            prop_assert_eq!(pieces.value(), whole);
            prop_assert_eq!(combine(checksum(a), checksum(b), b.len() as u64), whole);
            let mut appended = Checksum::resume(checksum(a));
            appended.append(checksum(b), b.len() as u64);
            prop_assert_eq!(appended.value(), whole);
            let combined =
                crc_fast::checksum_combine_with_params(*PARAMETERS, checksum(a), checksum(b), b.len() as u64);
            prop_assert_eq!(combined, whole);
            let crc = crc::Crc::<u64>::new(&REFERENCE);
            let mut digest = crc.digest_with_initial(checksum(a).reverse_bits());
            digest.update(b);
            prop_assert_eq!(digest.finalize(), whole);
        }

        /// [WIRE-55] [WIRE-57]: the register is 0 after the stored checksum, and a leading 0x80 replaces the
        /// initial register.
        #[test]
        fn equivalent_forms_hold(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            let sum = checksum(&bytes);
            prop_assert_eq!(advance(sum, &sum.to_le_bytes()), 0);
            let prefixed = [&[0x80][..], &bytes].concat();
            prop_assert_eq!(advance(0, &prefixed), sum);
        }
    }
}
