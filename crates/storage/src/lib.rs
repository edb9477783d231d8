//! Files in local directories and in object stores.
