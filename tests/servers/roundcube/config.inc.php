<?php
// Roundcube's configuration for steps.php.

require INSTALL_PATH . 'config/defaults.inc.php';
$config['db_dsnw'] = preg_replace('/^mariadb:/', 'mysql:', DATABASE_URL);
$config['log_driver'] = 'stdout';
