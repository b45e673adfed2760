//! Calendars, time zones and date patterns that behave as Java's do, so that converters, transforms and connectors
//! produce the same values as their Java originals.

pub mod calendar;
pub mod date_format;
pub mod moment;
pub mod zone;
