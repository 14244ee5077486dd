import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.net.DatagramSocket;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.StringJoiner;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/** A service that registers, watches its peers, calls `pay`, and drains on SIGTERM. */
public final class Service {
  private static final String NODES = env("REGISTRY_ENDPOINTS", env("REGISTRY_URL", "http://127.0.0.1:8081"));
  private static final List<URI> ENDPOINTS = Arrays.stream(NODES.split("[, ]+")).map(URI::create).toList();
  private static final String SERVICE = env("SERVICE_NAME", "example");
  private static final String PAY_URL = env("PAY_URL", "");
  // How long open requests may take once the instance drains.
  private static final Duration DEADLINE = Duration.ofSeconds(30);
  // How long a drain waits for a registry that does not answer. An election takes less.
  private static final Duration OUTAGE = Duration.ofSeconds(10);
  // After this much of that wait, the health check fails, so that callers leave anyway.
  private static final Duration UNHEALTHY = Duration.ofSeconds(2);
  // No call asks a node to wait for more than 1 s, so one that takes this long is frozen.
  private static final Duration TIMEOUT = Duration.ofSeconds(3);
  private static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
  private static final CountDownLatch STOP = new CountDownLatch(1);
  private static volatile int lastNode;
  private static HttpClient registryClient;
  private static byte[] trustedPem;

  private final String path;
  private final String url;
  // When the registry last answered a drain. It is null until the instance drains.
  private static volatile Long answered;
  // Limits each call to this registration.
  private String regRev;
  private String position = "&history=none";

  private Service(String host, int port) {
    path = "/v1/instances/" + SERVICE + "-" + host.replace(':', '-') + "-" + port;
    url = "http://" + (host.contains(":") ? "[" + host + "]" : host) + ":" + port;
  }

  public static void main(String[] args) throws IOException, InterruptedException {
    String host = ownAddress();
    var address = new InetSocketAddress(env("ADDRESS", host), Integer.parseInt(env("PORT", "0")));
    HttpServer server = HttpServer.create(address, 128);
    server.createContext("/health", exchange -> {
      boolean isHealthy = answered == null || !hasPassed(UNHEALTHY, answered);
      respond(exchange, isHealthy ? 200 : 503, isHealthy ? "ok\n" : "stopping\n");
    });
    server.createContext("/", exchange -> respond(exchange, 200, "hello from Java\n"));
    server.createContext("/pay", exchange -> {
      try {
        respond(exchange, 200, callPay());
      } catch (IOException | InterruptedException error) {
        respond(exchange, 502, "cannot call pay: " + error + "\n");
      }
    });
    // With the default single thread, a slow call would delay the health check.
    var handlers = Executors.newVirtualThreadPerTaskExecutor();
    server.setExecutor(handlers);
    // On a signal, the JVM runs only until its hooks have returned.
    Thread main = Thread.currentThread();
    Runtime.getRuntime().addShutdownHook(new Thread(() -> {
      STOP.countDown();
      attempt("shutdown", main::join);
    }));
    server.start();

    Service service = new Service(host, server.getAddress().getPort());
    var timer = Executors.newSingleThreadScheduledExecutor();
    timer.scheduleWithFixedDelay(() -> attempt("watch", service::watch), 0, 1, TimeUnit.SECONDS);
    do {
      attempt("registration", service::renew);
    } while (!STOP.await(3, TimeUnit.SECONDS));

    if (service.regRev != null) {
      System.out.println("drain: " + (service.drain() ? "CONFIRMED" : "not confirmed"));
    }
    stop(server, handlers);
    if (service.regRev != null) {
      attempt("deregistration", () -> call("DELETE", service.path + "?regRev=" + service.regRev, ""));
    }
    Runtime.getRuntime().halt(0); // The exit code would otherwise report the signal.
  }

  /** Stops listening, and waits for the open requests. */
  private static void stop(HttpServer server, ExecutorService handlers) throws InterruptedException {
    server.stop((int) DEADLINE.toSeconds());
    handlers.shutdown();
    if (!handlers.awaitTermination(1, TimeUnit.SECONDS)) {
      System.err.println("requests are still open at the deadline");
    }
  }

  private static void respond(HttpExchange exchange, int status, String body) throws IOException {
    // A balancer that misses the drain must not reuse a connection that is about to close.
    if (STOP.getCount() == 0) {
      exchange.getResponseHeaders().set("Connection", "close");
    }
    exchange.sendResponseHeaders(status, 0);
    exchange.getResponseBody().write(body.getBytes(StandardCharsets.UTF_8));
    exchange.close();
  }

  /** Calls `pay` through this host's balancer, which picks an instance and retries. */
  private static String callPay() throws IOException, InterruptedException {
    if (PAY_URL.isEmpty()) {
      throw new IOException("PAY_URL is not set");
    }
    var request = HttpRequest.newBuilder(URI.create(PAY_URL + "/")).timeout(DEADLINE);
    var response = HTTP.send(request.build(), BodyHandlers.ofString());
    if (response.statusCode() >= 300) {
      throw new IOException("status " + response.statusCode());
    }
    return response.body();
  }

  /** Returns the address at which the balancers reach this host. */
  private static String ownAddress() throws IOException {
    for (String address : List.of(env("ADDRESS", ""), env("FLUX_HOST_ADDRESS", ""))) {
      if (!List.of("", "0.0.0.0", "::").contains(address)) {
        return address;
      }
    }
    var failure = new IOException("no route to the registry; set FLUX_HOST_ADDRESS");
    for (URI endpoint : ENDPOINTS) {
      // Connecting a UDP socket selects a route and sends nothing.
      try (var probe = new DatagramSocket()) {
        probe.connect(new InetSocketAddress(endpoint.getHost(), 1));
        return probe.getLocalAddress().getHostAddress();
      } catch (IOException error) {
        failure.addSuppressed(error);
      }
    }
    throw failure;
  }

  /** Sends a heartbeat, or registers if there is no lease. */
  private void renew() throws IOException, InterruptedException {
    if (regRev != null) {
      try {
        call("POST", path + "/heartbeat?regRev=" + regRev, "");
        return;
      } catch (IOException error) {
        if (!error.getMessage().contains("LEASE_LOST")) {
          throw error;
        }
      }
    }
    String body = """
        {"service": "%s", "url": "%s", "ttlMs": 10000, "metadata": {"flux-deadline": "%ss"}}
        """.formatted(SERVICE, url, DEADLINE.toSeconds());
    regRev = field(call("PUT", path, body), "regRev");
    System.out.println("registered " + url);
  }

  /** Returns whether every balancer has confirmed that it has no request. */
  private boolean drain() throws InterruptedException {
    long start = System.nanoTime();
    answered = start;
    long deadlineStart = start;
    while (!hasPassed(DEADLINE, deadlineStart) && !hasPassed(OUTAGE, answered)) {
      try {
        renew();
        // With a longer deadlineMs, the call would block for the service's minDrain.
        String query = "?regRev=" + regRev + "&deadlineMs=500&force=" + hasPassed(DEADLINE, start);
        String report = call("POST", path + "/drain" + query, "");
        String outcome = field(report, "outcome");
        answered = System.nanoTime();
        // A lost balancer may still send requests.
        if (outcome.equals("CONFIRMED") && !report.contains("\"lost\":")) {
          return true;
        }
        // The waits for minReady and minDrain do not count against the deadline.
        if (outcome.equals("BUDGET_NOT_MET") || report.contains("\"name\":\"minDrain\"")) {
          deadlineStart = answered;
        }
      } catch (IOException error) {
        System.err.println("drain failed: " + error.getMessage());
      }
      Thread.sleep(500);
    }
    return false;
  }

  /** Prints the service's instances and then each change, as JSON, with the versions to call. */
  private void watch() throws IOException, InterruptedException {
    while (true) {
      String updates = call("GET", "/v1/watch?wait=1s&service=" + SERVICE + position, "");
      String versions = callableVersions();
      String header = lastMatch(updates, "\"header\":\\{(\"clusterId\"[^{}]*)");
      // The revision is a string, and is omitted while it is 0.
      String revision = header.contains("\"revision\":") ? field(header, "revision") : "0";
      // The history position lets a registry that was rolled back send a reset.
      String history = updates.contains("\"history\":") ? field(updates, "history") : "none";
      position = "&clusterId=" + field(header, "clusterId") + "&since=" + revision
          + "&history=" + URLEncoder.encode(history, StandardCharsets.UTF_8);
      if (updates.contains("\"reset\":") || updates.contains("\"events\":")) {
        System.out.println("changed: " + updates);
        System.out.println("versions: " + versions);
      }
    }
  }

  /** Leaves out a version that is on trial, on standby or rolled back. */
  private static String callableVersions() throws IOException, InterruptedException {
    String settings = call("GET", "/v1/services/" + SERVICE + "/settings", "");
    boolean deploying = settings.contains("\"deploy\":{") && !field(settings, "phase").equals("FINISHING");
    if (deploying && !settings.contains("\"stopFirst\":true")) {
      return field(settings, "oldVersion");
    }
    if (!settings.contains("\"traffic\":{")) {
      return "all";
    }
    var shares = Pattern.compile("\"([^\"]*)\":[1-9]").matcher(lastMatch(settings, "\"traffic\":\\{([^}]*)"));
    return shares.results().map(share -> share.group(1)).collect(Collectors.joining(" "));
  }

  /** Sends a call to the node that answered last, or else to the others. */
  private static String call(String method, String target, String body) throws IOException, InterruptedException {
    var failures = new StringJoiner("; ");
    int first = lastNode;
    for (int tried = 0; tried < ENDPOINTS.size(); tried++) {
      int node = (first + tried) % ENDPOINTS.size();
      URI endpoint = ENDPOINTS.get(node);
      try {
        var request = HttpRequest.newBuilder(endpoint.resolve(target))
            .method(method, BodyPublishers.ofString(body))
            .header("Content-Type", "application/json")
            .timeout(TIMEOUT);
        String secret = token();
        if (!secret.isEmpty()) {
          request.header("Authorization", "Bearer " + secret);
        }
        // The request's own timeout does not cover the response's body.
        var response = client().sendAsync(request.build(), BodyHandlers.ofString()).get(TIMEOUT.toSeconds(), TimeUnit.SECONDS);
        if (response.statusCode() < 300) {
          lastNode = node;
          return response.body();
        }
        failures.add(endpoint + ": " + response.body());
        if (response.statusCode() < 500 && response.statusCode() != 429) {
          break;
        }
      } catch (IOException | GeneralSecurityException | ExecutionException | TimeoutException | IllegalArgumentException error) {
        failures.add(endpoint + ": " + error);
      }
    }
    throw new IOException(failures.toString());
  }

  /** Reads the token for each call, because it can be rotated. */
  private static String token() throws IOException {
    String value = env("REGISTRY_TOKEN", "");
    String file = env("REGISTRY_TOKEN_FILE", "");
    if (!value.isEmpty() || file.isEmpty()) {
      return value;
    }
    return Files.readString(Path.of(file)).replaceAll("#.*", "").strip().split("\\s")[0];
  }

  /** Returns a client that trusts the current contents of the CA file. */
  private static synchronized HttpClient client() throws IOException, GeneralSecurityException {
    String file = env("REGISTRY_CA_FILE", "");
    if (file.isEmpty()) {
      return HTTP;
    }
    byte[] pem = Files.readAllBytes(Path.of(file));
    if (!Arrays.equals(pem, trustedPem)) {
      var store = KeyStore.getInstance(KeyStore.getDefaultType());
      store.load(null, null);
      for (var certificate : CertificateFactory.getInstance("X.509").generateCertificates(new ByteArrayInputStream(pem))) {
        store.setCertificateEntry("ca-" + store.size(), certificate);
      }
      var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
      trust.init(store);
      var tls = SSLContext.getInstance("TLS");
      tls.init(null, trust.getTrustManagers(), null);
      registryClient = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).sslContext(tls).build();
      trustedPem = pem;
    }
    return registryClient;
  }

  /** Returns a string field. Use a JSON library in a real program: the JDK has none. */
  private static String field(String json, String name) throws IOException {
    return lastMatch(json, "\"" + name + "\":\"([^\"]*)\"");
  }

  private static String lastMatch(String json, String pattern) throws IOException {
    var matches = Pattern.compile(pattern).matcher(json).results().map(match -> match.group(1));
    return matches.reduce((first, second) -> second).orElseThrow(() -> new IOException("unexpected: " + json));
  }

  private interface Task {
    void run() throws IOException, InterruptedException;
  }

  private static void attempt(String name, Task task) {
    try {
      task.run();
    } catch (IOException | InterruptedException error) {
      System.err.println(name + " failed: " + error.getMessage());
    }
  }

  private static boolean hasPassed(Duration duration, long sinceNanos) {
    return System.nanoTime() - sinceNanos >= duration.toNanos();
  }

  private static String env(String name, String fallback) {
    String value = System.getenv().getOrDefault(name, "").strip();
    return value.isEmpty() ? fallback : value;
  }
}
