import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.net.URI;
import java.net.URLDecoder;
import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.time.Instant;
import java.time.format.DateTimeFormatter;
import java.util.Base64;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Collectors;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;
import javax.security.auth.callback.Callback;
import javax.security.auth.login.AppConfigurationEntry;
import org.apache.kafka.common.security.auth.AuthenticateCallbackHandler;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerExtensionsValidatorCallback;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerToken;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallback;

/**
 * Verifies the tokens of the test broker's TOKENS listener: MSK's presigned URLs, Google's wrapped access tokens, and
 * JWTs signed with HS256 and the key "towpath-test". The principal "pooled" must also send the SASL extension "pool".
 */
public final class TokenValidator implements AuthenticateCallbackHandler {
    private record Token(String value, String principalName, long lifetimeMs) implements OAuthBearerToken {
        @Override
        public Set<String> scope() {
            return Set.of();
        }

        @Override
        public Long startTimeMs() {
            return null;
        }
    }

    private static final ObjectMapper JSON = new ObjectMapper();

    @Override
    public void configure(Map<String, ?> configs, String mechanism, List<AppConfigurationEntry> entries) {
    }

    @Override
    public void close() {
    }

    @Override
    public void handle(Callback[] callbacks) {
        for (Callback callback : callbacks) {
            if (callback instanceof OAuthBearerValidatorCallback validation) {
                validate(validation);
            } else if (callback instanceof OAuthBearerExtensionsValidatorCallback extensions
                    && extensions.token().principalName().equals("pooled")
                    && !extensions.inputExtensions().map().containsKey("pool")) {
                extensions.error("pool", "is missing");
            }
        }
    }

    private static void validate(OAuthBearerValidatorCallback validation) {
        try {
            String value = validation.tokenValue();
            Token token = value.contains(".") ? jwt(value) : msk(value);
            require(token.lifetimeMs() > System.currentTimeMillis(), "expired");
            validation.token(token);
        } catch (GeneralSecurityException | IOException | RuntimeException e) {
            System.err.println("rejected a token: " + e);
            validation.error("invalid_token", null, null);
        }
    }

    private static Token jwt(String value) throws GeneralSecurityException, IOException {
        String[] parts = value.split("\\.");
        JsonNode claims = JSON.readTree(decode(parts[1]));
        String subject = claims.get("sub").asText();
        if (JSON.readTree(decode(parts[0])).get("alg").asText().equals("GOOG_OAUTH2_TOKEN")) {
            Token access = jwt(decode(parts[2]));
            require(access.principalName().equals(subject), "the access token is for another account");
            require(claims.get("scope").asText().equals("kafka"), "wrong scope");
            return new Token(value, subject, Math.min(access.lifetimeMs(), claims.get("exp").asLong() * 1000));
        }
        byte[] signature = hmac("towpath-test".getBytes(UTF_8), parts[0] + "." + parts[1]);
        require(MessageDigest.isEqual(signature, Base64.getUrlDecoder().decode(parts[2])), "wrong signature");
        return new Token(value, subject, claims.get("exp").asLong() * 1000);
    }

    /** The secret of the access key K is "secret-of-K". A session token is "until/" and its expiry in seconds. */
    private static Token msk(String value) throws GeneralSecurityException {
        URI url = URI.create(decode(value));
        Map<String, String> query = new TreeMap<>();
        for (String parameter : url.getRawQuery().split("&")) {
            String[] pair = parameter.split("=", 2);
            query.put(pair[0], pair[1]);
        }
        String signature = query.remove("X-Amz-Signature");
        query.remove("User-Agent");
        String[] credential = URLDecoder.decode(query.get("X-Amz-Credential"), UTF_8).split("/", 2);
        String time = query.get("X-Amz-Date");
        String region = credential[1].split("/")[1];
        String scope = time.substring(0, 8) + "/" + region + "/kafka-cluster/aws4_request";
        require(query.get("Action").equals("kafka-cluster%3AConnect"), "wrong action");
        require(url.getHost().equals("kafka." + region + ".amazonaws.com"), "wrong host");

        String sorted = query.entrySet().stream().map(Object::toString).collect(Collectors.joining("&"));
        String request = String.join("\n", "GET", "/", sorted, "host:" + url.getHost(), "", "host", sha256(""));
        byte[] key = ("AWS4secret-of-" + credential[0]).getBytes(UTF_8);
        for (String part : scope.split("/")) {
            key = hmac(key, part);
        }
        byte[] expected = hmac(key, String.join("\n", "AWS4-HMAC-SHA256", time, scope, sha256(request)));
        require(HexFormat.of().formatHex(expected).equals(signature), "wrong signature");

        long signedAt = Instant.from(DateTimeFormatter.ofPattern("yyyyMMdd'T'HHmmssX").parse(time)).getEpochSecond();
        long expiry = signedAt + Long.parseLong(query.get("X-Amz-Expires"));
        String session = query.get("X-Amz-Security-Token");
        if (session != null) {
            expiry = Math.min(expiry, Long.parseLong(session.replace("until%2F", "")));
        }
        return new Token(value, credential[0], expiry * 1000);
    }

    private static void require(boolean condition, String failure) throws GeneralSecurityException {
        if (!condition) {
            throw new GeneralSecurityException(failure);
        }
    }

    private static String decode(String base64) {
        return new String(Base64.getUrlDecoder().decode(base64), UTF_8);
    }

    private static String sha256(String text) throws GeneralSecurityException {
        return HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(text.getBytes(UTF_8)));
    }

    private static byte[] hmac(byte[] key, String text) throws GeneralSecurityException {
        Mac mac = Mac.getInstance("HmacSHA256");
        mac.init(new SecretKeySpec(key, "HmacSHA256"));
        return mac.doFinal(text.getBytes(UTF_8));
    }
}
