package io.towpath.host;

/** A record has no form in the protocol, so it cannot be sent to the worker. */
final class UnportableException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** The limit depends on this record's data, so {@code errors.tolerance} applies. */
    final boolean isRecordSpecific;

    UnportableException(String reason) {
        this(reason, false);
    }

    /** Has no stack trace: it may be thrown for every record, and is usually handled. */
    UnportableException(String reason, boolean isRecordSpecific) {
        super(reason, null, false, false);
        this.isRecordSpecific = isRecordSpecific;
    }
}
