package acme;

import org.apache.kafka.connect.storage.StringConverter;

/** A converter whose static initializer fails, with a message that has passed through the default charset. */
public class Unlicensed extends StringConverter {
    static final String LICENSE = readLicense();

    private static String readLicense() {
        throw new AssertionError(new String("no license for Müller".getBytes()));
    }
}
