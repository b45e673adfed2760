//! Runs Kafka Connect and Towpath side by side on the same cases and compares the results.
