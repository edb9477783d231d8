//! Opens input files, decompressing them and converting text to UTF-8. Compression and encoding are detected from the
//! first bytes, because file names are unreliable.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use bzip2::read::MultiBzDecoder;
use flate2::read::MultiGzDecoder;
use weir_connector_kinds::formats::CSV_CHARSET;
use weir_storage::{FileReader, Location, io_error};
use weir_types::graph::ConnectorSpec;
use weir_types::{Code, Error, Result};

/// The number of leading bytes needed to detect any known file type.
const SIGNATURE_BYTES: usize = 10;
/// The byte order mark of UTF-8.
pub const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// The number of zero bytes with which no text in any encoding begins.
pub const HOLE_BYTES_MIN: usize = 4;
const READ_BYTES: usize = 64 << 10;

/// The contents of a file.
pub type Input = Box<dyn Read + Send>;

/// Opens a text file as a decompressed UTF-8 stream, after its [hole](begins_with_hole) if it has one.
///
/// # Errors
/// `IO` if it cannot be read; `UNSUPPORTED` for an unsupported compression or encoding.
pub fn open(file: FileReader) -> Result<Input> {
    open_skipping(file, u64::MAX)
}

/// Like [`open`], but skips at most `hole_bytes_max` of a hole.
///
/// # Errors
/// See [`open`].
pub fn open_skipping(file: FileReader, hole_bytes_max: u64) -> Result<Input> {
    let path = file.location().clone();
    text(unpacked(file)?, &path, hole_bytes_max)
}

/// Returns whether a text begins with zero bytes. A log does so after a truncation if its writer continues at the old offset.
pub fn begins_with_hole(head: &[u8]) -> bool {
    head.starts_with(&[0; HOLE_BYTES_MIN])
}

/// Discards up to `bytes_max` leading zeros.
fn after_zeros(input: Input, bytes_max: u64) -> io::Result<Input> {
    let mut input = BufReader::with_capacity(READ_BYTES, input).take(bytes_max);
    while let zeros @ 1.. = input.fill_buf()?.iter().take_while(|byte| **byte == 0).count() {
        input.consume(zeros);
    }
    Ok(Box::new(input.into_inner()))
}

/// Returns the table without `csv.charset` if a byte order mark shows that the file is in Unicode, which [`open`] turns into
/// UTF-8. A spreadsheet saves files of both kinds.
///
/// # Errors
/// See [`open`].
pub fn without_contradicted_charset(table: &ConnectorSpec, file: &FileReader) -> Result<Option<ConnectorSpec>> {
    if !table.options.contains_key(CSV_CHARSET) {
        return Ok(None);
    }
    let failed = |error: io::Error| io_error(format!("cannot open {}", file.location()), &error);
    let (signature, _) = begin(unpacked(file.clone())?).map_err(failed)?;
    let is_marked = [BYTE_ORDER_MARK, b"\xff\xfe", b"\xfe\xff"].iter().any(|mark| signature.starts_with(mark));
    Ok(is_marked.then(|| {
        let mut table = table.clone();
        table.options.remove(CSV_CHARSET);
        table
    }))
}

/// Returns whether a text file can be read from the middle: it is uncompressed UTF-8, and its first line ends with LF.
///
/// # Errors
/// If the file cannot be read.
pub fn is_divisible(file: &FileReader) -> Result<bool> {
    let head = file.read_range(0..READ_BYTES as u64)?;
    let Some(end) = head.iter().position(|byte| matches!(byte, b'\n' | b'\r')) else { return Ok(false) };
    let ends_with_feed = matches!(head[end..], [b'\n', ..] | [b'\r', b'\n', ..]);
    let is_utf8 = std::str::from_utf8(&head).err().is_none_or(|error| error.error_len().is_none());
    Ok(ends_with_feed && is_utf8 && !head.contains(&0))
}

/// Opens a file, and decompresses it if necessary.
///
/// # Errors
/// See [`open`].
pub fn unpacked(file: FileReader) -> Result<Input> {
    let path = file.location();
    let failed = |error: io::Error| io_error(format!("cannot open {path}"), &error);
    let (signature, input) = begin(file.starting_at(0).into_stream().map_err(failed)?).map_err(failed)?;
    Ok(match signature.as_slice() {
        signature if is_compressed(signature) => decompressed(signature, input).map_err(failed)?,
        [b'P', b'A', b'R', b'1', ..] if has_parquet_footer(&file)? => {
            return Err(Error::new(Code::Unsupported, format!("file {path} is in Parquet format"))
                .with_hint("Set 'format' = 'parquet'."));
        }
        signature if is_workbook(signature, &path.to_string()) => {
            return Err(Error::new(Code::Unsupported, format!("file {path} is the workbook of a spreadsheet"))
                .with_hint("Save the sheet as CSV in UTF-8, and read that file."));
        }
        signature => match packed(signature) {
            Some(kind) => {
                return Err(Error::new(Code::Unsupported, format!("file {path} is compressed with {kind}"))
                    .with_hint("Decompress it, or recompress it with gzip, bzip2 or zstd."));
            }
            None => input,
        },
    })
}

/// The supported kinds of compression.
enum Compression {
    Gzip,
    Bzip2,
    Zstd,
}

fn compression(signature: &[u8]) -> Option<Compression> {
    match signature {
        [0x1f, 0x8b, 8, ..] => Some(Compression::Gzip),
        // The second pattern is that of an empty stream.
        [b'B', b'Z', b'h', b'1'..=b'9', 0x31, 0x41, 0x59, 0x26, 0x53, 0x59, ..]
        | [b'B', b'Z', b'h', b'1'..=b'9', 0x17, 0x72, 0x45, 0x38, 0x50, 0x90, ..] => Some(Compression::Bzip2),
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Some(Compression::Zstd),
        _ => None,
    }
}

/// Returns whether the first bytes of a file show a supported compression.
pub fn is_compressed(signature: &[u8]) -> bool {
    compression(signature).is_some()
}

fn decompressed(signature: &[u8], input: Input) -> io::Result<Input> {
    Ok(match compression(signature) {
        Some(Compression::Gzip) => Box::new(MultiGzDecoder::new(input)),
        Some(Compression::Bzip2) => Box::new(MultiBzDecoder::new(input)),
        Some(Compression::Zstd) => Box::new(zstd::Decoder::new(input)?),
        None => input,
    })
}

/// Returns whether a file ends with a plausible Parquet footer length and `PAR1`. The leading magic bytes are not
/// enough, because a text file can start with the same letters.
fn has_parquet_footer(file: &FileReader) -> Result<bool> {
    let start = file.info().bytes.saturating_sub(8);
    let trailer = file.read_range(start..start + 8)?;
    Ok(trailer
        .split_first_chunk()
        .is_some_and(|(length, magic)| magic == b"PAR1" && u64::from(u32::from_le_bytes(*length)) < start))
}

/// Returns the name of the unsupported compression format that `signature` indicates, if any.
fn packed(signature: &[u8]) -> Option<&'static str> {
    const KINDS: [(&[u8], &str); 2] = [(b"PK\x03\x04", "zip (it may be an Excel workbook)"), (b"\xfd7zXZ\0", "xz")];
    KINDS.iter().find(|(begin, _)| signature.starts_with(begin)).map(|(_, kind)| *kind)
}

/// Returns whether a file has the extension and the container format of a workbook.
fn is_workbook(signature: &[u8], path: &str) -> bool {
    let extension = path.rsplit('.').next().unwrap_or_default().to_ascii_lowercase();
    matches!(extension.as_str(), "xlsx" | "xlsm" | "xlsb" | "xls" | "ods")
        && matches!(signature, [b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, 0x11, 0xe0, ..])
}

/// Peeks at the first bytes. Returns them together with an input that still includes them.
fn begin(mut input: Input) -> io::Result<(Vec<u8>, Input)> {
    let mut first = Vec::with_capacity(SIGNATURE_BYTES);
    input.by_ref().take(SIGNATURE_BYTES as u64).read_to_end(&mut first)?;
    Ok((first.clone(), Box::new(Cursor::new(first).chain(input))))
}

/// Converts the input to UTF-8 and strips its byte order mark.
fn text(input: Input, path: &Location, hole_bytes_max: u64) -> Result<Input> {
    // Defer a read error, so that it is reported with a line number.
    let mut first = Vec::with_capacity(SIGNATURE_BYTES);
    let mut input = input;
    let begun = input.by_ref().take(SIGNATURE_BYTES as u64).read_to_end(&mut first);
    let failure = begun.err().map(|error| Failing(Some(error)));
    let (marked, encoding) = match first.as_slice() {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            return Err(Error::new(Code::Unsupported, format!("file {path} is in UTF-32"))
                .with_hint("Save it in UTF-8, for example with `iconv -f UTF-32 -t UTF-8`."));
        }
        [0xff, 0xfe, ..] => (2, Some(u16::from_le_bytes as fn([u8; 2]) -> u16)),
        [0xfe, 0xff, ..] => (2, Some(u16::from_be_bytes as fn([u8; 2]) -> u16)),
        // Text has no NUL characters, so these zeros are the high bytes of UTF-16 code units.
        [one, 0, other, 0, ..] if *one > 0 && *other > 0 => (0, Some(u16::from_le_bytes as fn([u8; 2]) -> u16)),
        [0, one, 0, other, ..] if *one > 0 && *other > 0 => (0, Some(u16::from_be_bytes as fn([u8; 2]) -> u16)),
        bytes if bytes.starts_with(BYTE_ORDER_MARK) => (BYTE_ORDER_MARK.len(), None),
        _ => (0, None),
    };
    let has_hole = begins_with_hole(&first);
    let mut first = Cursor::new(first);
    first.set_position(marked as u64);
    let all: Input = match failure {
        Some(failure) => Box::new(first.chain(failure)),
        None => Box::new(first.chain(input)),
    };
    Ok(match encoding {
        None if has_hole => {
            after_zeros(all, hole_bytes_max).map_err(|error| io_error(format!("could not read {path}"), &error))?
        }
        Some(unit) => Box::new(Utf16 { input: all, unit, bytes: Vec::new(), text: Cursor::default() }),
        None => all,
    })
}

/// A reader that returns a deferred error.
struct Failing(Option<io::Error>);

impl Read for Failing {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        self.0.take().map_or(Ok(0), Err)
    }
}

/// A reader that transcodes UTF-16 to UTF-8. Unpaired surrogates become the replacement character.
struct Utf16 {
    input: Input,
    /// Decodes a code unit in the file's byte order.
    unit: fn([u8; 2]) -> u16,
    /// Input bytes that do not form a complete character yet.
    bytes: Vec<u8>,
    text: Cursor<Vec<u8>>,
}

impl Read for Utf16 {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.text.read(out)?;
            if read > 0 || out.is_empty() {
                return Ok(read);
            }
            let added = self.input.by_ref().take(READ_BYTES as u64).read_to_end(&mut self.bytes)?;
            if self.bytes.is_empty() {
                return Ok(0);
            }
            let mut units: Vec<u16> = self.bytes.as_chunks().0.iter().map(|pair| (self.unit)(*pair)).collect();
            let mut rest = self.bytes.len() % 2;
            // Hold back a trailing high surrogate until its low surrogate arrives, except at the end of the input.
            if added > 0 && units.last().is_some_and(|unit| (0xd800..0xdc00).contains(unit)) {
                units.pop();
                rest += 2;
            }
            self.bytes.drain(..self.bytes.len() - if added > 0 { rest } else { 0 });
            let characters = char::decode_utf16(units).map(|unit| unit.unwrap_or(char::REPLACEMENT_CHARACTER));
            self.text = Cursor::new(characters.collect::<String>().into_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn read(bytes: &[u8]) -> Result<String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("x");
        std::fs::write(&path, bytes).unwrap();
        let mut text = String::new();
        open(weir_storage::Storage::local().open(&path.into())?)?
            .read_to_string(&mut text)
            .map_err(|error| Error::io("cannot read", &error))?;
        Ok(text)
    }

    fn utf_16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn text_is_read_in_any_unicode_encoding() {
        let text = "id,s\n1,größer 😀\n".repeat(READ_BYTES / 10);
        let marked = format!("\u{feff}{text}");
        for bytes in [
            text.clone().into_bytes(),
            marked.clone().into_bytes(),
            utf_16(&marked, u16::to_le_bytes),
            utf_16(&marked, u16::to_be_bytes),
            utf_16(&text, u16::to_le_bytes),
            utf_16(&text, u16::to_be_bytes),
        ] {
            assert!(read(&bytes).unwrap() == text);
        }
        // Surrogate pairs span the boundaries between reads.
        for text in ["\u{feff}", "\u{feff}x"].map(|begin| begin.to_owned() + &"😀".repeat(READ_BYTES)) {
            assert!(read(&utf_16(&text, u16::to_le_bytes)).unwrap() == text[3..]);
        }
        assert_eq!(read(b"").unwrap() + &read(b"\xef\xbb\xbf").unwrap() + &read(b"\xff\xfe").unwrap(), "");
        assert_eq!(read(&utf_16("\u{feff}ab", u16::to_le_bytes)[..5]).unwrap(), "a");
        assert_eq!(read(b"\xff\xfe\0\0a\0\0\0").unwrap_err().code, Code::Unsupported);
    }

    #[test]
    fn only_a_file_with_a_parquet_footer_is_taken_for_parquet() {
        for text in ["PAR1", "PAR1,17\nAMS2,4\n", "PAR1,AMS2\nAMS2,PAR1"] {
            assert_eq!(read(text.as_bytes()).unwrap(), text);
        }
        let error = read(b"PAR1footer\x06\0\0\0PAR1").unwrap_err();
        assert_eq!(error.hint.as_deref(), Some("Set 'format' = 'parquet'."));
    }

    #[test]
    fn compression_is_detected_from_file_content() {
        let mut bzip2 = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
        bzip2.write_all(&utf_16("\u{feff}ä", u16::to_le_bytes)).unwrap();
        let one = bzip2.finish().unwrap();
        assert_eq!(read(&one).unwrap(), "ä");
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(b"a,b").unwrap();
        assert_eq!(read(&gzip.finish().unwrap()).unwrap(), "a,b");
        assert_eq!(read(&zstd::encode_all(&b"a,b"[..], 1).unwrap()).unwrap(), "a,b");
        assert_eq!(read(b"BZh was here").unwrap(), "BZh was here");
        let error = read(b"PK\x03\x04....").unwrap_err();
        assert!(
            error.code == Code::Unsupported
                && error.message.ends_with("is compressed with zip (it may be an Excel workbook)")
        );
    }
}
