"""`--shaped`: ordered copies with row conditions and embedded rows."""
