<?xml version="1.0" encoding="UTF-8"?>
<!-- MirrorMaker 2, which copies topics from one cluster to another. tests/harness/peers.py copies the jars into
     .tools/mirror/. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>logeion.tests</groupId>
  <artifactId>kafka-mirror</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <properties>
    <kafka.version>4.3.1</kafka.version>
  </properties>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>connect-mirror</artifactId>
      <version>${kafka.version}</version>
    </dependency>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>connect-mirror-client</artifactId>
      <version>${kafka.version}</version>
    </dependency>
  </dependencies>
</project>
