//! Decides whether a record that a rebuild cannot decode was malformed for the old version of the job too.

use futures::FutureExt;
use weir_connector_kinds::kafka::{KEY_SCHEMA_ID, VALUE_SCHEMA_ID};
use weir_database_client::is_misfit_of;
use weir_dataflow::dead_letters::{DeadLetter, RepetitionCheck};
use weir_types::Error;
use weir_types::connector::OptionEffect;
use weir_types::graph::SourceSpec;

use crate::format::rows::{Decoder, SchemaHeaders};

/// The decoders of one scan.
pub(crate) struct RecordDecoders {
    pub(crate) values: Decoder,
    pub(crate) keys: Option<Decoder>,
}

impl RecordDecoders {
    /// Returns the errors for the key and the value of a dead letter's record.
    fn errors(&mut self, letter: &DeadLetter) -> Vec<Error> {
        let key = letter.log_record.as_ref().and_then(|record| record.key.as_deref());
        let parts = [letter.bytes.as_deref().zip(Some(&mut self.values)), key.zip(self.keys.as_mut())];
        let mut errors = Vec::new();
        for (part, header) in parts.into_iter().zip([VALUE_SCHEMA_ID, KEY_SCHEMA_ID]) {
            let Some((bytes, decoder)) = part else { continue };
            let mut all_headers = letter.log_record.iter().flat_map(|record| &record.headers);
            let header = [all_headers.find(|(name, _)| *name == header).and_then(|(_, value)| value.as_deref())];
            let headers = SchemaHeaders(&header);
            // A source's task loop cannot wait here for a schema registry.
            if matches!(decoder.prepare_with(&[bytes], headers).now_or_never(), Some(Ok(())))
                && let Ok(decoded) =
                    decoder.decode_with(&[bytes], headers, |_| letter.position.clone().unwrap_or_default())
            {
                errors.extend(decoded.bad_records.letters.into_iter().map(|(_, letter)| letter.error));
            }
        }
        errors
    }
}

/// Returns the check that decodes a record again. Its bytes may not suffice for that, as in a file with a header, so the
/// old decoders are trusted only if the new ones reproduce the error.
pub(crate) fn of_records(mut new: RecordDecoders, mut old: RecordDecoders) -> RepetitionCheck {
    Box::new(move |letter| {
        new.errors(letter).iter().any(|error| error.detail == letter.error.detail) && !old.errors(letter).is_empty()
    })
}

/// Returns the check for the rows of a database, whose columns are decoded independently of each other.
pub(crate) fn of_columns(new: &SourceSpec, old: &SourceSpec) -> RepetitionCheck {
    // The old version has not read the rows that its pushed filter has excluded.
    let [new_options, old_options] = [new, old].map(|spec| spec.connector.options_affecting(&[OptionEffect::Rows]));
    if new_options != old_options {
        return Box::new(|_| false);
    }
    let unchanged =
        new.scan_schema.fields().iter().filter(|field| old.scan_schema.fields().iter().any(|known| known == *field));
    let names: Vec<String> = unchanged.map(|field| field.name().clone()).collect();
    Box::new(move |letter| names.iter().any(|name| is_misfit_of(&letter.error, name)))
}
