package example;

import jakarta.servlet.http.HttpServletRequest;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

@SpringBootApplication
@RestController
public class App {
    @GetMapping("/")
    String secret() {
        return System.getenv("SECRET");
    }

    @GetMapping("/api/scheme")
    String scheme(HttpServletRequest request) {
        return request.getScheme();
    }

    @GetMapping("/fail")
    String fail() {
        throw new IllegalStateException("planned failure");
    }

    public static void main(String[] args) {
        SpringApplication.run(App.class, args);
    }
}
