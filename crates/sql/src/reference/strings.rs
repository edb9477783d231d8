//! The reference entries of the string, regular expression, encoding and hash functions.

use super::{Category, function};

pub(super) const STRINGS: Category = Category {
    title: "String functions",
    input: None,
    functions: &[
        function("ASCII(s) → INT", "Returns the first byte of the string's UTF-8 encoding, or 0 for an empty string.")
            .example("ASCII('a')", "97"),
        function(
            "BTRIM(s [, characters]) → STRING",
            "Removes the given characters, by default spaces, from both ends.",
        )
        .example("BTRIM('--a-b-', '-')", "a-b"),
        function("CHAR_LENGTH(s) → INT", "Returns the number of characters.")
            .aliases(&["CHARACTER_LENGTH", "LENGTH"])
            .example("CHAR_LENGTH('café')", "4"),
        function("CHR(code) → STRING", "Returns the character whose code is `code` modulo 256.")
            .example("CHR(65)", "A"),
        function("CONCAT(s, …) → STRING", "Concatenates the strings. Returns NULL if any of them is NULL.")
            .example("CONCAT('we', 'ir')", "weir"),
        function("CONCAT_WS(separator, s, …) → STRING", "Concatenates the strings with a separator, skipping NULLs.")
            .example("CONCAT_WS('-', 'a', CAST(NULL AS STRING), 'b')", "a-b"),
        function(
            "COUNT_CHAR(s, character) → BIGINT",
            "Counts the occurrences of an ASCII character. Returns 0 if `s` is NULL.",
        )
        .example("COUNT_CHAR('banana', 'a')", "3"),
        function("ELT(n, s, …)", "Returns the `n`th of the strings, counting from 1, or NULL if there is none.")
            .example("ELT(2, 'red', 'tan')", "tan"),
        function("ENDSWITH(s, suffix) → BOOLEAN", "Tests whether a STRING or BYTES value ends with a suffix.")
            .example("ENDSWITH('a.csv', '.csv')", "TRUE"),
        function(
            "INITCAP(s) → STRING",
            "Converts the first letter of each word to upper case, and the others to lower case.",
        )
        .example("INITCAP('ada LOVELACE')", "Ada Lovelace"),
        function(
            "INSTR(s, substring [, start [, occurrence]]) → INT",
            "Returns the position of a substring, counting from 1, or 0 if it is not found.",
        )
        .example("INSTR('banana', 'na')", "3"),
        function("IS_ALPHA(s) → BOOLEAN", "Tests whether a string is non-empty and contains only letters.")
            .example("IS_ALPHA('r2d2')", "FALSE"),
        function("IS_DECIMAL(s) → BOOLEAN", "Tests whether a string is a valid number.")
            .example("IS_DECIMAL('-1.5')", "TRUE"),
        function("IS_DIGIT(s) → BOOLEAN", "Tests whether a string is non-empty and contains only digits.")
            .example("IS_DIGIT('042')", "TRUE"),
        function("LEFT(s, n) → STRING", "Returns the first `n` characters.").example("LEFT('stream', 3)", "str"),
        function(
            "LOCATE(substring, s [, start]) → INT",
            "Returns the position of a substring at or after `start`, counting from 1, or 0 if it is not found.",
        )
        .example("LOCATE('na', 'banana', 4)", "5"),
        function("LOWER(s) → STRING", "Converts a string to lower case.")
            .aliases(&["LCASE"])
            .example("LOWER('Weir')", "weir"),
        function(
            "LPAD(s, length, padding) → STRING",
            "Pads a string on the left to the given length. A longer string is truncated.",
        )
        .example("LPAD('7', 3, '0')", "007"),
        function(
            "LTRIM(s [, characters]) → STRING",
            "Removes the given characters, by default spaces, from the start.",
        )
        .example("LTRIM('0070', '0')", "70"),
        function(
            "OVERLAY(s PLACING replacement FROM start [FOR length]) → STRING",
            "Replaces `length` characters, by default as many as the replacement has.",
        )
        .example("OVERLAY('abcdef' PLACING 'X' FROM 2 FOR 3)", "aXef"),
        function(
            "PARSE_URL(url, part [, key]) → STRING",
            "Returns the `HOST`, `PATH`, `QUERY`, `REF`, `PROTOCOL`, `AUTHORITY`, `FILE` or `USERINFO` of a URL. \
             With `QUERY`, `key` selects one parameter.",
        )
        .example("PARSE_URL('https://example.com/cart?item=7', 'QUERY', 'item')", "7"),
        function(
            "POSITION(substring IN s [FROM start]) → INT",
            "Returns the position of a substring, counting from 1, or 0 if it is not found.",
        )
        .example("POSITION('na' IN 'banana')", "3"),
        function("PRINTF(format [, x, …]) → STRING", "Formats values with a Java format string.")
            .example("PRINTF('%s-%03d', 'id', 7)", "id-007"),
        function("REPEAT(s, n) → STRING", "Repeats a string `n` times.").example("REPEAT('ab', 3)", "ababab"),
        function("REPLACE(s, search, replacement) → STRING", "Replaces every occurrence of a substring.")
            .example("REPLACE('a-b-c', '-', '+')", "a+b+c"),
        function("REVERSE(s) → STRING", "Reverses the order of the characters.").example("REVERSE('flow')", "wolf"),
        function("RIGHT(s, n) → STRING", "Returns the last `n` characters.").example("RIGHT('stream', 3)", "eam"),
        function(
            "RPAD(s, length, padding) → STRING",
            "Pads a string on the right to the given length. A longer string is truncated.",
        )
        .example("RPAD('7', 3, '0')", "700"),
        function("RTRIM(s [, characters]) → STRING", "Removes the given characters, by default spaces, from the end.")
            .example("RTRIM('0070', '0')", "007"),
        function("SPLIT(s, delimiter) → ARRAY<STRING>", "Splits a string at each occurrence of a delimiter.")
            .example("SPLIT('a-b-c', '-')", "[a, b, c]"),
        function(
            "SPLIT_INDEX(s, delimiter, index) → STRING",
            "Splits a string and returns one part, counting from 0, or NULL if there is no such part.",
        )
        .example("SPLIT_INDEX('a-b-c', '-', 1)", "b"),
        function("STARTSWITH(s, prefix) → BOOLEAN", "Tests whether a STRING or BYTES value starts with a prefix.")
            .example("STARTSWITH('stream', 'str')", "TRUE"),
        function(
            "STR_TO_MAP(s [, pair_delimiter, key_delimiter]) → MAP<STRING, STRING>",
            "Parses key-value pairs. The delimiters are regular expressions, by default `,` and `=`.",
        )
        .example("STR_TO_MAP('a=1,b=2')['b']", "2"),
        function(
            "SUBSTRING(s, start [, length]) → STRING",
            "Returns the characters from `start`, counting from 1. Can also be written `SUBSTRING(s FROM start [FOR \
             length])`.",
        )
        .aliases(&["SUBSTR"])
        .example("SUBSTRING('stream', 2, 3)", "tre"),
        function(
            "TRANSLATE(s, from, to) → STRING",
            "Replaces each character of `from` with the one at the same position in `to`, or removes it if `to` is \
             too short.",
        )
        .aliases(&["TRANSLATE3"])
        .example("TRANSLATE('a-b_c', '-_', '+')", "a+bc"),
        function(
            "TRIM([[BOTH | LEADING | TRAILING] [characters] FROM] s) → STRING",
            "Removes the given characters, by default spaces, from one or both ends.",
        )
        .example("TRIM(LEADING '0' FROM '0070')", "70"),
        function("UPPER(s) → STRING", "Converts a string to upper case.")
            .aliases(&["UCASE"])
            .example("UPPER('Weir')", "WEIR"),
    ],
};

pub(super) const REGULAR_EXPRESSIONS: Category = Category {
    title: "Regular expression functions",
    input: None,
    functions: &[
        function(
            "REGEXP(s, pattern) → BOOLEAN",
            "Tests whether any part of a string matches a Java regular expression.",
        )
        .example("REGEXP('a1b22', '[0-9]{2}')", "TRUE"),
        function("REGEXP_COUNT(s, pattern) → INT", "Returns the number of matches.")
            .example("REGEXP_COUNT('a1b22', '[0-9]+')", "2"),
        function(
            "REGEXP_EXTRACT(s, pattern [, group]) → STRING",
            "Returns a group of the first match, by default the whole match, or NULL if nothing matches.",
        )
        .example("REGEXP_EXTRACT('order-42', '-([0-9]+)', 1)", "42"),
        function(
            "REGEXP_EXTRACT_ALL(s, pattern [, group]) → ARRAY<STRING>",
            "Returns a group of every match, by default group 1. Group 0 is the whole match.",
        )
        .example("REGEXP_EXTRACT_ALL('a1b22', '([0-9]+)')", "[1, 22]"),
        function(
            "REGEXP_INSTR(s, pattern) → INT",
            "Returns the position of the first match, counting from 1, or 0 if nothing matches.",
        )
        .example("REGEXP_INSTR('a1b22', '[0-9]')", "2"),
        function(
            "REGEXP_REPLACE(s, pattern, replacement) → STRING",
            "Replaces every match. The replacement is literal, so `$1` does not refer to a group.",
        )
        .example("REGEXP_REPLACE('a1b22', '[0-9]+', '#')", "a#b#"),
        function("REGEXP_SUBSTR(s, pattern) → STRING", "Returns the first match, or NULL if nothing matches.")
            .example("REGEXP_SUBSTR('a1b22', '[0-9]{2}')", "22"),
    ],
};

pub(super) const ENCODINGS: Category = Category {
    title: "Encoding and hash functions",
    input: None,
    functions: &[
        function("BIN(integer) → STRING", "Formats an integer in binary.").example("BIN(10)", "1010"),
        function("DECODE(bytes, charset) → STRING", "Decodes bytes from US-ASCII, ISO-8859-1, UTF-8 or UTF-16.")
            .example("DECODE(x'6869', 'UTF-8')", "hi"),
        function("ENCODE(s, charset) → BYTES", "Encodes a string in US-ASCII, ISO-8859-1, UTF-8 or UTF-16.")
            .example("ENCODE('hi', 'UTF-8') = x'6869'", "TRUE"),
        function("FROM_BASE64(s) → STRING", "Decodes base64.").example("FROM_BASE64('d2Vpcg==')", "weir"),
        function("HASH_CODE(x) → INT", "Returns the same non-cryptographic hash code as Flink.")
            .example("HASH_CODE('ab')", "3105"),
        function("HEX(x) → STRING", "Formats an integer, or the bytes of a STRING or BYTES value, in hexadecimal.")
            .example("HEX(255)", "FF"),
        function("MD5(s) → STRING", "Returns the MD5 digest of a STRING or BYTES value, in hexadecimal.")
            .example("LEFT(MD5('weir'), 8)", "57c6838e"),
        function("SHA1(s) → STRING", "Returns the SHA-1 digest of a STRING or BYTES value, in hexadecimal.")
            .example("LEFT(SHA1('weir'), 8)", "73359e52"),
        function("SHA224(s) → STRING", "Returns the SHA-224 digest of a STRING or BYTES value, in hexadecimal.")
            .example("LEFT(SHA224('weir'), 8)", "53d24f46"),
        function("SHA256(s) → STRING", "Returns the SHA-256 digest of a STRING or BYTES value, in hexadecimal.")
            .example("LEFT(SHA256('weir'), 8)", "9e1bd4e5"),
        function("SHA384(s) → STRING", "Returns the SHA-384 digest of a STRING or BYTES value, in hexadecimal.")
            .example("LEFT(SHA384('weir'), 8)", "4280a353"),
        function("SHA512(s) → STRING", "Returns the SHA-512 digest of a STRING or BYTES value, in hexadecimal.")
            .example("LEFT(SHA512('weir'), 8)", "f1151254"),
        function("SHA2(s, bits) → STRING", "Returns the SHA-2 digest of 224, 256, 384 or 512 bits, in hexadecimal.")
            .example("SHA2('weir', 256) = SHA256('weir')", "TRUE"),
        function("TO_BASE64(s) → STRING", "Encodes a STRING or BYTES value in base64.")
            .example("TO_BASE64('weir')", "d2Vpcg=="),
        function("UNHEX(s) → BYTES", "Converts hexadecimal digits to bytes. Returns NULL for invalid input.")
            .example("DECODE(UNHEX('6869'), 'UTF-8')", "hi"),
        function("URL_DECODE(s) → STRING", "Decodes a URL-encoded form value. Returns NULL for invalid input.")
            .example("URL_DECODE('a+b%26c')", "a b&c"),
        function("URL_ENCODE(s) → STRING", "Encodes a string as a URL-encoded form value.")
            .example("URL_ENCODE('a b&c')", "a+b%26c"),
    ],
};
