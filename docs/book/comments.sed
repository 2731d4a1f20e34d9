# Turns the plain comments of a header into those that Doxygen reads.
/^ *\/\/ ----/d
1s,^/\* ,/** @file\n * ,
1s,^// ,/// @file\n/// ,
s,^( *)//( |$),\1///\2,
s,([;\,]) +// ,\1 ///< ,
