//! A model of MySQL and MariaDB tables, and the parser of the statements that change them.
