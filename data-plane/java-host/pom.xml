<?xml version="1.0" encoding="UTF-8"?>
<!-- The program that runs Java plugins for a worker. `./build FOLDER` and `towpath plugin setup` build it. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>io.towpath</groupId>
  <artifactId>java-host</artifactId>
  <version>1</version>

  <properties>
    <!-- The oldest Java that Kafka Connect 4 runs on, so that a worker can replace it on the same machine. -->
    <maven.compiler.release>17</maven.compiler.release>
    <project.build.sourceEncoding>UTF-8</project.build.sourceEncoding>
    <kafka.version>4.3.1</kafka.version>
  </properties>

  <dependencies>
    <!-- Its class loaders, and what plugins expect of the runtime around them, including Jetty, Jersey and JAXB. -->
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>connect-runtime</artifactId>
      <version>${kafka.version}</version>
    </dependency>
    <!-- Sends what plugins log to java.util.logging, whose levels can be changed at run time. -->
    <dependency>
      <groupId>org.slf4j</groupId>
      <artifactId>slf4j-jdk14</artifactId>
      <version>1.7.36</version>
    </dependency>
    <!-- Libraries in Kafka's distribution, which plugins leave out of their packages. -->
    <dependency>
      <groupId>net.sourceforge.argparse4j</groupId>
      <artifactId>argparse4j</artifactId>
      <version>0.7.0</version>
      <scope>runtime</scope>
    </dependency>
    <dependency>
      <groupId>net.sf.jopt-simple</groupId>
      <artifactId>jopt-simple</artifactId>
      <version>5.0.4</version>
      <scope>runtime</scope>
    </dependency>
    <dependency>
      <groupId>commons-validator</groupId>
      <artifactId>commons-validator</artifactId>
      <version>1.10.1</version>
      <scope>runtime</scope>
    </dependency>
    <dependency>
      <groupId>com.fasterxml.jackson.dataformat</groupId>
      <artifactId>jackson-dataformat-csv</artifactId>
      <version>2.21.2</version>
      <scope>runtime</scope>
    </dependency>
    <dependency>
      <groupId>com.fasterxml.jackson.dataformat</groupId>
      <artifactId>jackson-dataformat-yaml</artifactId>
      <version>2.21.2</version>
      <scope>runtime</scope>
    </dependency>
    <dependency>
      <groupId>com.github.ben-manes.caffeine</groupId>
      <artifactId>caffeine</artifactId>
      <version>3.2.0</version>
      <scope>runtime</scope>
    </dependency>
    <dependency>
      <groupId>com.yammer.metrics</groupId>
      <artifactId>metrics-core</artifactId>
      <version>2.2.0</version>
      <scope>runtime</scope>
    </dependency>
    <!-- Log4j's API, with its output sent to java.util.logging. -->
    <dependency>
      <groupId>org.apache.logging.log4j</groupId>
      <artifactId>log4j-to-jul</artifactId>
      <version>2.24.3</version>
      <scope>runtime</scope>
    </dependency>
  </dependencies>

  <!-- Only this: the poms of some dependencies name others that are gone. -->
  <repositories>
    <repository>
      <id>central</id>
      <url>https://repo.maven.apache.org/maven2</url>
      <snapshots><enabled>false</enabled></snapshots>
    </repository>
  </repositories>

  <build>
    <directory>${host.folder}/build</directory>
    <plugins>
      <plugin>
        <artifactId>maven-compiler-plugin</artifactId>
        <version>3.13.0</version>
      </plugin>
      <plugin>
        <artifactId>maven-jar-plugin</artifactId>
        <version>3.4.1</version>
        <configuration><outputDirectory>${host.folder}/lib</outputDirectory></configuration>
      </plugin>
      <plugin>
        <artifactId>maven-dependency-plugin</artifactId>
        <version>3.8.1</version>
        <executions>
          <execution>
            <phase>package</phase>
            <goals><goal>copy-dependencies</goal></goals>
            <configuration>
              <includeScope>runtime</includeScope>
              <outputDirectory>${host.folder}/lib</outputDirectory>
            </configuration>
          </execution>
          <!-- Only `./bundle` runs this. -->
          <execution>
            <id>bundle</id>
            <configuration>
              <artifactItems>
                <artifactItem>
                  <groupId>org.apache.kafka</groupId>
                  <artifactId>connect-mirror</artifactId>
                  <version>${kafka.version}</version>
                </artifactItem>
                <artifactItem>
                  <groupId>org.apache.kafka</groupId>
                  <artifactId>connect-mirror-client</artifactId>
                  <version>${kafka.version}</version>
                </artifactItem>
              </artifactItems>
              <outputDirectory>${host.folder}/bundled/mirror-maker-2</outputDirectory>
            </configuration>
          </execution>
        </executions>
      </plugin>
    </plugins>
  </build>

  <profiles>
    <!-- Only tests/check uses this, so that the new warnings of a newer JDK stop neither a user nor the tests. -->
    <profile>
      <id>lint</id>
      <build>
        <plugins>
          <plugin>
            <artifactId>maven-compiler-plugin</artifactId>
            <configuration>
              <compilerArgs>
                <arg>-Xlint:all,-processing,-serial,-try</arg>
                <arg>-Werror</arg>
              </compilerArgs>
            </configuration>
            <executions>
              <!-- Every warning is an error, except in Plugins.java, which has an unused `try` resource. -->
              <execution>
                <id>all-warnings</id>
                <phase>process-sources</phase>
                <goals><goal>compile</goal></goals>
                <configuration>
                  <excludes><exclude>**/Plugins.java</exclude></excludes>
                  <implicit>none</implicit>
                  <proc>none</proc>
                  <outputDirectory>${project.build.directory}/checked</outputDirectory>
                  <compilerArgs combine.self="override">
                    <arg>-Xlint:all</arg>
                    <arg>-Werror</arg>
                  </compilerArgs>
                </configuration>
              </execution>
            </executions>
          </plugin>
        </plugins>
      </build>
    </profile>
  </profiles>
</project>
