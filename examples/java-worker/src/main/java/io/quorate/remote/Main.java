package io.quorate.remote;

import io.grpc.ChannelCredentials;
import io.grpc.InsecureChannelCredentials;
import io.grpc.TlsChannelCredentials;
import io.quorate.runner.Jar;
import io.quorate.runner.Output;
import java.io.File;
import java.nio.file.Files;
import java.nio.file.Path;

/**
 * {@code java -jar java-worker.jar node1:7402 app.jar}: runs a jar's task handlers for a Quorate node, over gRPC.
 *
 * <p>Credentials come from the environment: QUORATE_WORKERS_TOKEN or QUORATE_WORKERS_TOKEN_FILE, and for TLS
 * QUORATE_WORKERS_CA, QUORATE_WORKERS_CERTIFICATE and QUORATE_WORKERS_KEY. QUORATE_WORKERS_SLOTS sets the concurrency.
 */
public final class Main {
    private Main() {}

    public static void main(String[] args) throws Exception {
        if (args.length != 2) {
            System.err.println("usage: java -jar java-worker.jar NODE_HOST:PORT APP.JAR");
            System.exit(2);
        }
        // Capture what each task prints and logs.
        Output.install();
        String slots = System.getenv("QUORATE_WORKERS_SLOTS");
        RemoteWorker worker = new RemoteWorker(
                args[0], new Jar(args[1]), slots == null ? 8 : Integer.parseInt(slots), token(), credentials());
        Runtime.getRuntime().addShutdownHook(new Thread(() -> worker.stop(Long.MAX_VALUE)));
        // Blocks until the worker is stopped (null) or the node refuses it (the reason).
        String refusal = worker.run();
        if (refusal != null) {
            System.err.println(refusal);
            Runtime.getRuntime().halt(1);
        }
    }

    private static String token() throws Exception {
        String file = System.getenv("QUORATE_WORKERS_TOKEN_FILE");
        return file == null ? System.getenv("QUORATE_WORKERS_TOKEN") : Files.readString(Path.of(file)).strip();
    }

    private static ChannelCredentials credentials() throws Exception {
        String ca = System.getenv("QUORATE_WORKERS_CA");
        if (ca == null) {
            return InsecureChannelCredentials.create();
        }
        TlsChannelCredentials.Builder builder = TlsChannelCredentials.newBuilder().trustManager(new File(ca));
        String certificate = System.getenv("QUORATE_WORKERS_CERTIFICATE");
        if (certificate != null) {
            builder.keyManager(new File(certificate), new File(System.getenv("QUORATE_WORKERS_KEY")));
        }
        return builder.build();
    }
}
