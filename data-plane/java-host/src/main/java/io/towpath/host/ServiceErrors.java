package io.towpath.host;

import java.net.SocketException;
import java.net.SocketTimeoutException;
import java.net.UnknownHostException;
import java.nio.channels.UnresolvedAddressException;
import java.util.List;
import java.util.Set;
import javax.net.ssl.SSLException;
import org.apache.kafka.common.errors.AuthenticationException;
import org.apache.kafka.common.errors.AuthorizationException;
import org.apache.kafka.connect.errors.RetriableException;

/** Recognizes the exceptions for which a converter's service, such as a schema registry, is at fault. */
final class ServiceErrors {
    private static final List<Class<?>> OUTAGES = List.of(
            SocketException.class, SocketTimeoutException.class, UnknownHostException.class,
            UnresolvedAddressException.class, SSLException.class, java.util.concurrent.TimeoutException.class,
            RetriableException.class, org.apache.kafka.common.errors.RetriableException.class);
    /** By name, because the JVM may lack their module. */
    private static final Set<String> OUTAGE_NAMES =
            Set.of("java.net.http.HttpTimeoutException", "java.net.http.HttpConnectTimeoutException");
    private static final String REGISTRY_ERROR =
            "io.confluent.kafka.schemaregistry.client.rest.exceptions.RestClientException";
    private static final Set<Integer> TRANSIENT_STATUSES = Set.of(408, 429, 500, 502, 503, 504);
    /** A rejected login or schema. A 404 is not among them, because it means that a record has an unknown schema ID. */
    private static final Set<Integer> REJECTED_STATUSES = Set.of(401, 403, 409, 422);

    private ServiceErrors() {}

    static boolean isOutage(Throwable cause) {
        return OUTAGES.stream().anyMatch(type -> type.isInstance(cause))
                || OUTAGE_NAMES.contains(cause.getClass().getName())
                || TRANSIENT_STATUSES.contains(registryStatus(cause));
    }

    static boolean isRejection(Throwable cause) {
        return cause instanceof AuthenticationException
                || cause instanceof AuthorizationException
                || REJECTED_STATUSES.contains(registryStatus(cause));
    }

    /** @return 0 unless the exception is a response of Confluent's registry, whose class only the plugin has. */
    private static int registryStatus(Throwable cause) {
        if (!cause.getClass().getName().equals(REGISTRY_ERROR)) {
            return 0;
        }
        try {
            return (int) cause.getClass().getMethod("getStatus").invoke(cause);
        } catch (ReflectiveOperationException e) {
            return 0;
        }
    }
}
