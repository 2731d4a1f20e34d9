//! The rules of the header, as a C program meets them.
