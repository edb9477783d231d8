//! Gives each dependency the same features, whichever packages a Cargo command selects. Otherwise, a command such as
//! `cargo test -p weir-sql` would compile Arrow and DataFusion again. The manifest does the work, and there is no code.
