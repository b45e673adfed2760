"""Acts as the application of a source database, which Towpath must neither fail nor delay."""
