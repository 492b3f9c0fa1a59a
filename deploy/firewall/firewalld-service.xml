<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>swarmd cluster node</short>
  <description>Cluster management and container traffic between nodes, on the default ports.</description>
  <port protocol="tcp" port="2377"/>
  <port protocol="udp" port="4789-4790"/>
</service>
