"""The process that runs the Python functions of a Weir job. Row functions need only the standard library."""
