//! Compression of batches, in the framings that Java's client reads and writes.

use std::io::{self, Read, Write};

/// The maximum decompressed size of a batch. Real producers write a few megabytes at most.
const UNPACKED_BYTES_MAX: usize = 256 << 20;

/// The header of Java's Snappy streams: a magic string, followed by the version and the minimum compatible version.
const SNAPPY_MAGIC: &[u8] = b"\x82SNAPPY\0";
const SNAPPY_VERSIONS: [u8; 8] = [0, 0, 0, 1, 0, 0, 0, 1];
const SNAPPY_BLOCK_BYTES: usize = 32 << 10;

/// The start of an LZ4 frame with independent blocks of up to 64 KiB: magic number, flags, block size and checksum.
const LZ4_DESCRIPTOR: &[u8] = &[0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82];

/// A compression codec, numbered as in the batch attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compression {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl Compression {
    /// The codecs and their `compression.type` names, indexed by codec number.
    pub(crate) const NAMES: [(&str, Self); 5] = [
        ("none", Self::None),
        ("gzip", Self::Gzip),
        ("snappy", Self::Snappy),
        ("lz4", Self::Lz4),
        ("zstd", Self::Zstd),
    ];

    pub(crate) fn of_attributes(attributes: i16) -> Option<Self> {
        Self::NAMES.get(usize::from(attributes as u16 & 7)).map(|(_, compression)| *compression)
    }

    /// Compresses `bytes` and appends the result to `to`.
    pub(crate) fn pack(self, bytes: &[u8], to: &mut Vec<u8>) -> io::Result<()> {
        match self {
            Self::None => to.extend_from_slice(bytes),
            Self::Gzip => {
                let mut encoder = flate2::write::GzEncoder::new(to, flate2::Compression::default());
                encoder.write_all(bytes)?;
                encoder.finish()?;
            }
            Self::Snappy => {
                to.extend_from_slice(SNAPPY_MAGIC);
                to.extend_from_slice(&SNAPPY_VERSIONS);
                let mut encoder = snap::raw::Encoder::new();
                for block in bytes.chunks(SNAPPY_BLOCK_BYTES) {
                    let start = to.len() + 4;
                    to.resize(start + snap::raw::max_compress_len(block.len()), 0);
                    let length = encoder.compress(block, &mut to[start..])?;
                    to.truncate(start + length);
                    to[start - 4..start].copy_from_slice(&(length as u32).to_be_bytes());
                }
            }
            Self::Lz4 => {
                // Java reads independent blocks only.
                let frame = lz4_flex::frame::FrameInfo::new()
                    .block_size(lz4_flex::frame::BlockSize::Max64KB)
                    .block_mode(lz4_flex::frame::BlockMode::Independent);
                let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(frame, to);
                encoder.write_all(bytes)?;
                encoder.finish()?;
            }
            Self::Zstd => {
                let mut encoder = zstd::stream::write::Encoder::new(to, zstd::DEFAULT_COMPRESSION_LEVEL)?;
                encoder.write_all(bytes)?;
                encoder.finish()?;
            }
        }
        Ok(())
    }

    /// Decompresses `bytes`. Fails if the result would exceed `UNPACKED_BYTES_MAX`.
    pub(crate) fn unpack(self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        self.unpack_within(bytes, UNPACKED_BYTES_MAX)
    }

    /// Decompresses the value of a wrapper message in format 0.
    pub(crate) fn unpack_format_0(self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        if self != Self::Lz4 {
            return self.unpack(bytes);
        }
        // In this format Kafka computed the checksum of the LZ4 frame descriptor over the wrong bytes (KIP-57). Clients
        // write the same descriptor otherwise, so it is replaced with a valid one.
        let blocks = bytes.get(LZ4_DESCRIPTOR.len()..).ok_or(io::ErrorKind::UnexpectedEof)?;
        let frame = lz4_flex::frame::FrameDecoder::new(LZ4_DESCRIPTOR.chain(blocks));
        bounded(frame, bytes.len(), UNPACKED_BYTES_MAX)
    }

    fn unpack_within(self, bytes: &[u8], bytes_max: usize) -> io::Result<Vec<u8>> {
        match self {
            Self::None => Ok(bytes.to_vec()),
            Self::Gzip => bounded(flate2::read::MultiGzDecoder::new(bytes), bytes.len(), bytes_max),
            Self::Snappy => unpack_snappy(bytes, bytes_max),
            Self::Lz4 => bounded(lz4_flex::frame::FrameDecoder::new(bytes), bytes.len(), bytes_max),
            Self::Zstd => bounded(zstd::stream::read::Decoder::with_buffer(bytes)?, bytes.len(), bytes_max),
        }
    }
}

fn bounded(packed: impl Read, packed_bytes: usize, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut unpacked = Vec::with_capacity((packed_bytes * 4).min(bytes_max));
    packed.take(bytes_max as u64 + 1).read_to_end(&mut unpacked)?;
    if unpacked.len() > bytes_max { Err(too_large(bytes_max)) } else { Ok(unpacked) }
}

/// Decompresses Snappy data. Java writes framed blocks, while other clients write a single unframed block.
fn unpack_snappy(bytes: &[u8], bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut unpacked = Vec::new();
    let mut decoder = snap::raw::Decoder::new();
    let mut append = |block: &[u8]| {
        let start = unpacked.len();
        let length = snap::raw::decompress_len(block)?;
        // A block expands by a factor of at most 64, so a larger declared length is invalid.
        if length > block.len().saturating_mul(64) || start + length > bytes_max {
            return Err(too_large(bytes_max));
        }
        unpacked.resize(start + length, 0);
        decoder.decompress(block, &mut unpacked[start..])?;
        Ok(())
    };
    let Some(framed) = bytes.strip_prefix(SNAPPY_MAGIC) else {
        append(bytes)?;
        return Ok(unpacked);
    };
    let mut rest = framed.get(SNAPPY_VERSIONS.len()..).ok_or(io::ErrorKind::UnexpectedEof)?;
    while let Some((length, behind)) = rest.split_first_chunk() {
        let length = u32::from_be_bytes(*length) as usize;
        let (block, behind) = behind.split_at_checked(length).ok_or(io::ErrorKind::UnexpectedEof)?;
        append(block)?;
        rest = behind;
    }
    if rest.is_empty() { Ok(unpacked) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

fn too_large(bytes_max: usize) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("it decompresses to more than {bytes_max} bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_codec_round_trips_and_rejects_decompression_bombs() {
        let texts = [Vec::new(), b"a".to_vec(), (0..200_000_u32).flat_map(|n| (n / 7).to_le_bytes()).collect()];
        for (name, compression) in Compression::NAMES {
            for text in &texts {
                let mut packed = b"before".to_vec();
                compression.pack(text, &mut packed).unwrap();
                assert_eq!(compression.unpack(&packed[6..]).unwrap(), *text, "{name}");
            }
        }
        for (name, compression) in &Compression::NAMES[1..] {
            let mut bomb = Vec::new();
            compression.pack(&[0; 100_001], &mut bomb).unwrap();
            assert_eq!(compression.unpack_within(&bomb, 100_001).unwrap().len(), 100_001);
            let error = compression.unpack_within(&bomb, 100_000).unwrap_err();
            assert!(error.to_string().contains("more than 100000"), "{name}");
        }
        // Snappy data starts with its uncompressed length, here 2^32 - 1 bytes.
        assert!(Compression::Snappy.unpack(&[0xff, 0xff, 0xff, 0xff, 0x0f, 0]).is_err());
    }
}
