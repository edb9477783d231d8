//! Digests, access to bytes and bits, and the generation of UUIDs.

use md5::Md5;
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};

use super::encoding::write_hex;
use super::{bytes_of, integer};
use crate::params::{BYTEA, INT2, INT4, INT8, TEXT, UUID};
use crate::{Call, Datum, Registry, Result, SqlState, Volatility};

pub(super) fn register(registry: &mut Registry) {
    for operand in [TEXT, BYTEA] {
        registry.scalar("md5", &[operand], TEXT, |call| {
            let mut text = String::new();
            write_hex(&Md5::digest(bytes_of(call.get(0))), &mut text);
            Ok(text.into())
        });
    }
    registry.scalar("sha224", &[BYTEA], BYTEA, |call| Ok(Sha224::digest(call.bytes(0)?).to_vec().into()));
    registry.scalar("sha256", &[BYTEA], BYTEA, |call| Ok(Sha256::digest(call.bytes(0)?).to_vec().into()));
    registry.scalar("sha384", &[BYTEA], BYTEA, |call| Ok(Sha384::digest(call.bytes(0)?).to_vec().into()));
    registry.scalar("sha512", &[BYTEA], BYTEA, |call| Ok(Sha512::digest(call.bytes(0)?).to_vec().into()));
    for (name, polynomial) in [("crc32", 0xedb8_8320), ("crc32c", 0x82f6_3b78)] {
        registry.scalar(name, &[BYTEA], INT8, move |call| Ok(i64::from(checksum(call.bytes(0)?, polynomial)).into()));
    }

    for (name, trims_start, trims_end) in [("btrim", true, true), ("ltrim", true, false), ("rtrim", false, true)] {
        registry.scalar(name, &[BYTEA; 2], BYTEA, move |call| {
            let bytes = call.bytes(0)?;
            let trimmed = call.bytes(1)?;
            let start = bytes.iter().take_while(|byte| trims_start && trimmed.contains(byte)).count();
            let removed = bytes[start..].iter().rev().take_while(|byte| trims_end && trimmed.contains(byte)).count();
            Ok(Datum::Bytes(bytes[start..bytes.len() - removed].into()))
        });
    }
    registry
        .scalar("reverse", &[BYTEA], BYTEA, |call| Ok(Datum::Bytes(call.bytes(0)?.iter().rev().copied().collect())));
    registry.scalar("bit_count", &[BYTEA], INT8, |call| {
        Ok(integer(call.bytes(0)?.iter().map(|byte| byte.count_ones() as usize).sum()))
    });
    registry.scalar("get_byte", &[BYTEA, INT4], INT4, |call| Ok(i64::from(call.bytes(0)?[index(call, 1)?]).into()));
    registry.scalar("get_bit", &[BYTEA, INT8], INT4, |call| {
        let bit = index(call, 8)?;
        Ok(i64::from(call.bytes(0)?[bit / 8] >> (bit % 8) & 1).into())
    });
    registry.scalar("set_byte", &[BYTEA, INT4, INT4], BYTEA, |call| {
        let mut bytes = call.bytes(0)?.to_vec();
        bytes[index(call, 1)?] = call.int(2)? as u8;
        Ok(bytes.into())
    });
    registry.scalar("set_bit", &[BYTEA, INT8, INT4], BYTEA, set_bit);

    for name in ["gen_random_uuid", "uuidv4"] {
        let generate = |_: &Call<'_>| Ok(uuid::Uuid::new_v4().as_bytes().to_vec().into());
        registry.scalar(name, &[], UUID, generate).with_volatility(Volatility::Volatile);
    }
    registry.scalar("uuid_extract_version", &[UUID], INT2, |call| {
        let uuid = uuid::Uuid::from_slice(call.bytes(0)?).ok();
        let standard = uuid.filter(|uuid| uuid.get_variant() == uuid::Variant::RFC4122);
        Ok(standard.map(|uuid| integer(uuid.get_version_num())).into())
    });
}

/// Returns the second argument, which must be the index of a byte or a bit of the first.
fn index(call: &Call<'_>, units_per_byte: usize) -> Result<usize> {
    let count = call.bytes(0)?.len() * units_per_byte;
    let index = call.int(1)?;
    usize::try_from(index).ok().filter(|index| *index < count).ok_or_else(|| {
        SqlState::ARRAY_SUBSCRIPT_ERROR.error(format!("index {index} out of valid range, 0..{}", count as i64 - 1))
    })
}

fn set_bit(call: &Call<'_>) -> Result<Datum> {
    let bit = index(call, 8)?;
    let mut bytes = call.bytes(0)?.to_vec();
    match call.int(2)? {
        0 => bytes[bit / 8] &= !(1 << (bit % 8)),
        1 => bytes[bit / 8] |= 1 << (bit % 8),
        _ => return Err(SqlState::INVALID_PARAMETER_VALUE.error("new bit must be 0 or 1")),
    }
    Ok(bytes.into())
}

/// Returns the cyclic redundancy check for a polynomial whose bits are reversed.
fn checksum(bytes: &[u8], polynomial: u32) -> u32 {
    let shift = |remainder: u32, _| (remainder >> 1) ^ ((remainder & 1) * polynomial);
    !bytes.iter().fold(u32::MAX, |remainder, byte| (0..8).fold(remainder ^ u32::from(*byte), shift))
}
