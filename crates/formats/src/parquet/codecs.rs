//! Decompresses Parquet pages into buffers of their declared size. The `parquet` crate would let gzip and LZ4 pages
//! expand without a limit.

use std::io::{self, Read};

use super::thrift::malformed;
use parquet::basic::Compression;
use parquet::column::page::Page;

/// Replaces the data of a page with its `size` decompressed bytes.
pub(super) fn decompress(page: &mut Page, codec: Compression, size: usize) -> io::Result<()> {
    let (data, level_bytes) = match page {
        _ if codec == Compression::UNCOMPRESSED => return Ok(()),
        Page::DataPageV2 { is_compressed: false, .. } => return Ok(()),
        // The levels of these pages are never compressed.
        Page::DataPageV2 { buf, def_levels_byte_len, rep_levels_byte_len, .. } => {
            (buf, *def_levels_byte_len as usize + *rep_levels_byte_len as usize)
        }
        Page::DataPage { buf, .. } | Page::DictionaryPage { buf, .. } => (buf, 0),
    };
    let (levels, input) = data.split_at_checked(level_bytes).ok_or_else(malformed)?;
    let mut whole = vec![0; size];
    let (copied_levels, output) = whole.split_at_mut_checked(level_bytes).ok_or_else(malformed)?;
    copied_levels.copy_from_slice(levels);
    if !output.is_empty() && decompress_into(codec, input, output)? != output.len() {
        return Err(io::Error::other("a page does not decompress to its declared size"));
    }
    *data = whole.into();
    Ok(())
}

/// Returns the number of decompressed bytes, or a number above the length of `output` if they do not fit.
fn decompress_into(codec: Compression, input: &[u8], output: &mut [u8]) -> io::Result<usize> {
    match codec {
        Compression::SNAPPY => Ok(snap::raw::Decoder::new().decompress(input, output)?),
        Compression::ZSTD(_) => zstd::bulk::decompress_to_buffer(input, output),
        Compression::GZIP(_) => fill(flate2::bufread::MultiGzDecoder::new(input), output),
        Compression::LZ4_RAW => lz4_block(input, output),
        // Writers have used three formats under this name.
        Compression::LZ4 => hadoop_lz4(input, output)
            .or_else(|_| fill(lz4_flex::frame::FrameDecoder::new(input), output))
            .or_else(|_| lz4_block(input, output)),
        _ => Err(io::Error::other("the compression codec is not supported")),
    }
}

fn fill(mut decoder: impl Read, output: &mut [u8]) -> io::Result<usize> {
    decoder.read_exact(output)?;
    Ok(output.len() + decoder.read(&mut [0])?)
}

fn lz4_block(input: &[u8], output: &mut [u8]) -> io::Result<usize> {
    lz4_flex::block::decompress_into(input, output).map_err(io::Error::other)
}

/// Decompresses blocks that each begin with their original and their compressed length.
fn hadoop_lz4(mut input: &[u8], output: &mut [u8]) -> io::Result<usize> {
    let mut written = 0;
    while !input.is_empty() {
        let (original, rest) = input.split_first_chunk().ok_or_else(malformed)?;
        let (compressed, rest) = rest.split_first_chunk().ok_or_else(malformed)?;
        let (block, rest) = rest.split_at_checked(u32::from_be_bytes(*compressed) as usize).ok_or_else(malformed)?;
        let length = lz4_block(block, &mut output[written..])?;
        if length != u32::from_be_bytes(*original) as usize {
            return Err(malformed());
        }
        written += length;
        input = rest;
    }
    Ok(written)
}
