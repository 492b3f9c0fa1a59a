terraform {
  required_providers {
    # The address under which conda-forge installs kreuzwerker/docker.
    docker = { source = "registry.terraform.io/hashicorp/docker" }
  }
}

variable "release" {
  type = string
}

# The services use its ID, because the provider adds a digest to a name and then reports a change.
data "docker_image" "busybox" {
  name = "busybox:latest"
}

resource "docker_network" "local" {
  name = "local"
  ipv6 = true
  ipam_config { subnet = "172.30.5.0/24" }
  ipam_config { subnet = "fd00:30:5::/64" }
}

resource "docker_network" "overlay" {
  name   = "backend"
  driver = "overlay"
}

resource "docker_volume" "data" {
  name = "data"
  labels {
    label = "tier"
    value = "backend"
  }
}

resource "docker_secret" "key" {
  name = "key"
  data = base64encode("secret")
}

resource "docker_config" "settings" {
  name = "settings"
  data = base64encode("mode=primary")
}

resource "docker_container" "db" {
  name         = "db"
  image        = data.docker_image.busybox.id
  command      = ["sleep", "1000"]
  env          = ["RELEASE=${var.release}"]
  restart      = "unless-stopped"
  stop_signal  = "SIGKILL"
  network_mode = "bridge"

  networks_advanced {
    name    = docker_network.local.name
    aliases = ["database"]
  }
  volumes {
    volume_name    = docker_volume.data.name
    container_path = "/data"
  }
}

# Has only the values that the provider adds, such as a stop grace period of 10 seconds.
resource "docker_service" "minimal" {
  name = "minimal"

  task_spec {
    container_spec {
      image       = data.docker_image.busybox.id
      args        = ["sleep", "1000"]
      stop_signal = "SIGKILL"
    }
  }
}

# Spells out defaults, and has empty blocks and options without an effect.
resource "docker_service" "web" {
  name = "web"

  task_spec {
    container_spec {
      image             = data.docker_image.busybox.id
      args              = ["sleep", "1000"]
      env               = { RELEASE = var.release }
      stop_signal       = "SIGKILL"
      stop_grace_period = "10s"

      privileges {
        se_linux_context { type = "web_t" }
      }
      mounts {
        type   = "volume"
        target = "/cache"
        volume_options { no_copy = false }
      }
      secrets {
        secret_id   = docker_secret.key.id
        secret_name = docker_secret.key.name
        file_name   = "key"
      }
      configs {
        config_id   = docker_config.settings.id
        config_name = docker_config.settings.name
        file_name   = "/settings"
      }
    }

    restart_policy {
      condition = "any"
      delay     = "5s"
      window    = "0s"
    }
    networks_advanced { id = docker_network.overlay.id }
  }

  update_config {}
  rollback_config { monitor = "0s" }
}
