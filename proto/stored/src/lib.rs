//! The format in which schemas and expressions are stored for the lifetime of a job: Weir's own protobuf messages, and
//! conversions of data types to and from them.
//!
//! This is a separate crate so that code that evaluates expressions does not depend on the other messages.

pub mod schema;

/// Generated code; the comments are in the .proto files.
#[expect(missing_docs, reason = "generated")]
pub mod pb {
    pub mod schema {
        pub mod v1 {
            include!(concat!(env!("OUT_DIR"), "/weir.schema.v1.rs"));
        }
    }
    pub mod legacy_expression {
        include!(concat!(env!("OUT_DIR"), "/weir.legacy_expression.rs"));
    }
    pub mod expression {
        pub mod v1 {
            include!(concat!(env!("OUT_DIR"), "/weir.expression.v1.rs"));
        }
    }
}
