import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/** A service that registers, watches its peers, calls `pay`, and drains on SIGTERM. */
public final class Service {
  private static final String[] ENDPOINTS = env("REGISTRY_ENDPOINTS", "http://127.0.0.1:8081").split(",");
  private static final String TOKEN = env("REGISTRY_TOKEN", "");
  private static final String ADDRESS = env("ADDRESS", "127.0.0.1");
  private static final String PAY_URL = env("PAY_URL", "");
  private static final String SERVICE = "example";
  private static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
  // No call asks a node to wait for more than 1 s, so one that takes this long is frozen.
  private static final Duration TIMEOUT = Duration.ofSeconds(3);
  private static volatile int lastNode;

  private final HttpServer server;
  private final String path;
  private volatile String regRev;
  private volatile boolean draining;
  private boolean deregistered;
  private String position = "";

  private Service(HttpServer server) {
    this.server = server;
    path = "/v1/instances/java-" + ADDRESS + "-" + server.getAddress().getPort();
  }

  public static void main(String[] args) throws Exception {
    HttpServer server = HttpServer.create(new InetSocketAddress(ADDRESS, 0), 0);
    // The server responds to every path, including the balancers' check of /health.
    server.createContext("/", exchange -> respond(exchange, 200, "hello from Java\n"));
    server.createContext("/pay", exchange -> {
      try {
        respond(exchange, 200, callPay());
      } catch (IOException | InterruptedException error) {
        respond(exchange, 502, "cannot call pay: " + error + "\n");
      }
    });
    // With the default single thread, a slow call would delay the health check.
    server.setExecutor(Executors.newFixedThreadPool(32));
    Service service = new Service(server);
    service.register();
    server.start();
    Runtime.getRuntime().addShutdownHook(new Thread(logged("shutdown", service::shutDown)));
    var timer = Executors.newScheduledThreadPool(2);
    timer.scheduleWithFixedDelay(logged("heartbeat", service::sendHeartbeat), 3, 3, TimeUnit.SECONDS);
    timer.scheduleWithFixedDelay(logged("watch", service::watch), 0, 1, TimeUnit.SECONDS);
  }

  private static void respond(HttpExchange exchange, int status, String body) throws IOException {
    exchange.sendResponseHeaders(status, 0);
    exchange.getResponseBody().write(body.getBytes(StandardCharsets.UTF_8));
    exchange.close();
  }

  /** Calls `pay` through this host's balancer, which picks an instance and retries. */
  private static String callPay() throws IOException, InterruptedException {
    if (PAY_URL.isEmpty()) {
      throw new IOException("PAY_URL is not set");
    }
    var request = HttpRequest.newBuilder(URI.create(PAY_URL + "/")).timeout(Duration.ofSeconds(10));
    var response = HTTP.send(request.build(), BodyHandlers.ofString());
    if (response.statusCode() >= 300) {
      throw new IOException("status " + response.statusCode());
    }
    return response.body();
  }

  private void register() throws IOException, InterruptedException {
    String url = "http://" + ADDRESS + ":" + server.getAddress().getPort();
    String body = "{\"service\": \"%s\", \"url\": \"%s\", \"ttlMs\": 10000}".formatted(SERVICE, url);
    regRev = field(call("PUT", path, body), "regRev");
    System.out.println("registered " + url);
  }

  private synchronized void sendHeartbeat() throws IOException, InterruptedException {
    if (deregistered) {
      return;
    }
    try {
      call("POST", path + "/heartbeat?regRev=" + regRev, "");
    } catch (IOException error) {
      if (draining || !error.getMessage().contains("LEASE_LOST")) {
        throw error;
      }
      register();
    }
  }

  /** Prints the service's instances and then each change, as JSON, with the versions to call. */
  private void watch() throws IOException, InterruptedException {
    while (true) {
      String updates = call("GET", "/v1/watch?wait=1s&service=" + SERVICE + position, "");
      String versions = callableVersions();
      String header = lastMatch(updates, "\"header\":\\{(\"clusterId\"[^{}]*)");
      String revision = header.contains("\"revision\":") ? field(header, "revision") : "0";
      position = "&clusterId=" + field(header, "clusterId") + "&since=" + revision;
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

  /** Waits until no balancer has a request, and then stops. Ignores minReady after 30 s. */
  private void shutDown() throws IOException, InterruptedException {
    draining = true;
    String drain = path + "/drain?deadlineMs=1000&regRev=" + regRev;
    String outcome = "";
    for (int second = 0; second < 60 && !outcome.equals("CONFIRMED"); second++) {
      outcome = field(call("POST", drain + "&force=" + (second >= 30), ""), "outcome");
    }
    System.out.println("drain: " + outcome);
    server.stop(0);
    synchronized (this) {
      deregistered = true; // no heartbeat may follow
      call("DELETE", path + "?regRev=" + regRev, "");
    }
  }

  /** Sends a call to the node that answered last, or else to the others. */
  private static String call(String method, String target, String body) throws IOException, InterruptedException {
    String failure = "";
    int first = lastNode;
    // Three rounds, because the first TLS handshakes of a JVM on a busy host can time out.
    for (int tried = 0; tried < 3 * ENDPOINTS.length; tried++) {
      int node = (first + tried) % ENDPOINTS.length;
      String endpoint = ENDPOINTS[node];
      var request = HttpRequest.newBuilder(URI.create(endpoint + target))
          .method(method, BodyPublishers.ofString(body))
          .header("Content-Type", "application/json")
          .timeout(TIMEOUT);
      if (!TOKEN.isEmpty()) {
        request.header("Authorization", "Bearer " + TOKEN);
      }
      try {
        var response = HTTP.send(request.build(), BodyHandlers.ofString());
        if (response.statusCode() < 300) {
          lastNode = node;
          return response.body();
        }
        failure = response.body();
        if (response.statusCode() < 500) {
          break;
        }
      } catch (IOException error) {
        failure = endpoint + ": " + error;
      }
    }
    throw new IOException(failure);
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

  private static Runnable logged(String name, Task task) {
    return () -> {
      try {
        task.run();
      } catch (IOException | InterruptedException error) {
        System.err.println(name + " failed: " + error.getMessage());
      }
    };
  }

  private static String env(String name, String fallback) {
    return System.getenv().getOrDefault(name, fallback);
  }
}
