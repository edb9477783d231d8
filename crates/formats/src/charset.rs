//! The character sets in which strings can be read and written.

use std::borrow::Cow;

use weir_types::graph::ConnectorSpec;
use weir_types::{Error, Result};

/// A character set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Charset {
    /// UTF-8.
    Utf8,
    /// US-ASCII.
    Ascii,
    /// ISO-8859-1.
    Latin1,
    /// The Western European code page of Windows.
    Windows1252,
    /// UTF-16 with a byte order mark; big-endian if the mark is missing.
    Utf16,
    /// Big-endian UTF-16.
    Utf16Be,
    /// Little-endian UTF-16.
    Utf16Le,
}

const CHARSETS: [(&str, Charset); 9] = [
    ("UTF-8", Charset::Utf8),
    ("US-ASCII", Charset::Ascii),
    ("ASCII", Charset::Ascii),
    ("ISO-8859-1", Charset::Latin1),
    ("windows-1252", Charset::Windows1252),
    ("Cp1252", Charset::Windows1252),
    ("UTF-16", Charset::Utf16),
    ("UTF-16BE", Charset::Utf16Be),
    ("UTF-16LE", Charset::Utf16Le),
];

/// The windows-1252 characters for 0x80 to 0x9f, where ISO-8859-1 has control characters. Five of these bytes are
/// unassigned.
const WINDOWS_1252: [char; 32] = [
    '€', '\u{fffd}', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '\u{fffd}', 'Ž', '\u{fffd}', '\u{fffd}',
    '‘', '’', '“', '”', '•', '–', '—', '˜', '™', 'š', '›', 'œ', '\u{fffd}', 'ž', 'Ÿ',
];

impl Charset {
    /// Returns the character set that an option names, or UTF-8 if the table does not set it.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for an unknown name.
    pub fn of(spec: &ConnectorSpec, option: &str) -> Result<Self> {
        let name = spec.text(option).unwrap_or("UTF-8");
        let found = CHARSETS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name.trim()));
        found.map(|(_, charset)| *charset).ok_or_else(|| {
            let known = CHARSETS.map(|(name, _)| name).join("', '");
            Error::invalid(format!("option '{option}' does not take the value '{name}'"))
                .with_detail(format!("It takes one of '{known}'."))
        })
    }

    /// Like [`Charset::decode`], but also returns `None` for a byte that a single-byte character set does not define.
    pub fn decode_exactly(self, bytes: &[u8]) -> Option<Cow<'_, str>> {
        self.decode(bytes).filter(|text| self == Self::Utf8 || !text.contains(char::REPLACEMENT_CHARACTER))
    }

    /// Decodes a string. Returns `None` for invalid UTF-8; the other charsets replace invalid bytes with U+FFFD.
    pub fn decode(self, bytes: &[u8]) -> Option<Cow<'_, str>> {
        let single = |high: fn(u8) -> char| {
            bytes.iter().map(|byte| if byte.is_ascii() { char::from(*byte) } else { high(*byte) }).collect::<String>()
        };
        Some(match self {
            Self::Utf8 => return std::str::from_utf8(bytes).ok().map(Into::into),
            Self::Ascii => single(|_| char::REPLACEMENT_CHARACTER).into(),
            Self::Latin1 => single(char::from).into(),
            Self::Windows1252 => {
                single(|byte| WINDOWS_1252.get(usize::from(byte) - 0x80).copied().unwrap_or(char::from(byte))).into()
            }
            Self::Utf16 => match bytes {
                [0xff, 0xfe, rest @ ..] => utf_16(rest, u16::from_le_bytes).into(),
                [0xfe, 0xff, rest @ ..] => utf_16(rest, u16::from_be_bytes).into(),
                bytes => utf_16(bytes, u16::from_be_bytes).into(),
            },
            Self::Utf16Be => utf_16(bytes, u16::from_be_bytes).into(),
            Self::Utf16Le => utf_16(bytes, u16::from_le_bytes).into(),
        })
    }

    /// Appends an encoded string. Unmappable characters become `?`, as in Java.
    pub fn encode(self, text: &str, out: &mut Vec<u8>) {
        match self {
            Self::Utf8 => out.extend_from_slice(text.as_bytes()),
            Self::Ascii => out.extend(text.chars().map(|next| if next.is_ascii() { next as u8 } else { b'?' })),
            Self::Latin1 => out.extend(text.chars().map(|next| u8::try_from(next).unwrap_or(b'?'))),
            Self::Windows1252 => out.extend(text.chars().map(|next| {
                let place = WINDOWS_1252.iter().position(|known| *known == next && next != char::REPLACEMENT_CHARACTER);
                match (place, u8::try_from(next)) {
                    (Some(place), _) => 0x80 + place as u8,
                    (None, Ok(byte)) if !(0x80..0xa0).contains(&byte) => byte,
                    _ => b'?',
                }
            })),
            Self::Utf16 => {
                out.extend_from_slice(&[0xfe, 0xff]);
                out.extend(text.encode_utf16().flat_map(u16::to_be_bytes));
            }
            Self::Utf16Be => out.extend(text.encode_utf16().flat_map(u16::to_be_bytes)),
            Self::Utf16Le => out.extend(text.encode_utf16().flat_map(u16::to_le_bytes)),
        }
    }
}

fn utf_16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> String {
    let units = bytes.chunks(2).map(|pair| if let [a, b] = pair { unit([*a, *b]) } else { 0xfffd });
    char::decode_utf16(units).map(|next| next.unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
}
