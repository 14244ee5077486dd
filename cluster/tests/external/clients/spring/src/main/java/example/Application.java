package example;

import java.io.IOException;
import java.io.InputStream;
import java.util.List;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.cloud.client.loadbalancer.LoadBalancerClient;
import org.springframework.core.env.Environment;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;

/** Reports what its discovery client sees, and calls other services. The starter on the class path registers it. */
@SpringBootApplication
@RestController
public class Application {
    private final DiscoveryClient discovery;
    private final LoadBalancerClient balancer;
    private final Environment environment;

    Application(DiscoveryClient discovery, LoadBalancerClient balancer, Environment environment) {
        this.discovery = discovery;
        this.balancer = balancer;
        this.environment = environment;
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Application.class, arguments);
    }

    @GetMapping("/port")
    String port() {
        return environment.getProperty("server.port");
    }

    @GetMapping("/greeting")
    String greeting() {
        return environment.getProperty("shop.greeting", "none");
    }

    /** Calls the instance that Spring's load balancer chooses from its cached list, as OpenFeign does. */
    @GetMapping("/call/{service}")
    byte[] call(@PathVariable String service) throws IOException {
        try (InputStream body = balancer.choose(service).getUri().toURL().openStream()) {
            return body.readAllBytes();
        }
    }

    @GetMapping("/services")
    List<String> services() {
        return discovery.getServices();
    }

    @GetMapping("/services/{service}")
    List<String> instances(@PathVariable String service) {
        return discovery.getInstances(service).stream().map(instance -> instance.getUri().toString()).sorted().toList();
    }
}
