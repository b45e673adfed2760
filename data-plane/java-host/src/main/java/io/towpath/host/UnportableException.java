package io.towpath.host;

/** A record has no form in the protocol, so it cannot be sent to the worker. */
final class UnportableException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** Has no stack trace: it may be thrown for every record, and is usually handled. */
    UnportableException(String reason) {
        super(reason, null, false, false);
    }
}
