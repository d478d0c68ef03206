<?xml version="1.0" encoding="UTF-8"?>
<!-- The plug-in with which Apache Kafka's own tests tier to a directory. tests/harness/peers.py copies the jar into
     .tools/tiering/. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>logeion.tests</groupId>
  <artifactId>kafka-tiering</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <properties>
    <kafka.version>4.3.1</kafka.version>
  </properties>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka-storage</artifactId>
      <version>${kafka.version}</version>
      <classifier>test</classifier>
    </dependency>
  </dependencies>
</project>
