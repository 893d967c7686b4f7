<?php
// Loads Laravel's components as Debian installs them, and fails if one of them or phpredis is missing.

declare(strict_types=1);

foreach (['Cache', 'Container', 'Redis'] as $component) {
    require_once "Illuminate/$component/autoload.php";
}
if (!extension_loaded('redis')) {
    throw new Exception('phpredis is not installed');
}
