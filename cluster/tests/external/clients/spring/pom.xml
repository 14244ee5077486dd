<?xml version="1.0" encoding="UTF-8"?>
<!-- One Spring Boot application, built with each of the Consul and Eureka starters. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>

  <parent>
    <groupId>org.springframework.boot</groupId>
    <artifactId>spring-boot-starter-parent</artifactId>
    <version>4.2.1</version>
    <relativePath/>
  </parent>

  <groupId>example</groupId>
  <artifactId>spring-clients</artifactId>
  <version>1</version>
  <packaging>pom</packaging>

  <modules>
    <module>consul</module>
    <module>consul-all</module>
    <module>eureka</module>
  </modules>

  <properties>
    <java.version>25</java.version>
    <spring-cloud.version>2026.0.1</spring-cloud.version>
    <!-- The test sets this with -Doutput=DIRECTORY. -->
    <output>${java.io.tmpdir}/spring-clients</output>
  </properties>

  <dependencyManagement>
    <dependencies>
      <dependency>
        <groupId>org.springframework.cloud</groupId>
        <artifactId>spring-cloud-dependencies</artifactId>
        <version>${spring-cloud.version}</version>
        <type>pom</type>
        <scope>import</scope>
      </dependency>
    </dependencies>
  </dependencyManagement>

  <dependencies>
    <dependency>
      <groupId>org.springframework.boot</groupId>
      <artifactId>spring-boot-starter-webmvc</artifactId>
    </dependency>
    <!-- Both starters register the actuator's health endpoint as the health check. -->
    <dependency>
      <groupId>org.springframework.boot</groupId>
      <artifactId>spring-boot-starter-actuator</artifactId>
    </dependency>
  </dependencies>

  <build>
    <directory>${output}/${project.artifactId}</directory>
    <finalName>application</finalName>
    <!-- Relative to each module. -->
    <sourceDirectory>../src/main/java</sourceDirectory>
    <plugins>
      <plugin>
        <groupId>org.springframework.boot</groupId>
        <artifactId>spring-boot-maven-plugin</artifactId>
      </plugin>
    </plugins>
  </build>
</project>
