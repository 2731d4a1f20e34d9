# Turns the plain comments of a header into those that Doxygen reads.
s,^( *)//( |$),\1///\2,
s,([;\,]) +// ,\1 ///< ,
