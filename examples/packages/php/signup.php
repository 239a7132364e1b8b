<?php

// This page is a sign-up form with a box for recommendations.

declare(strict_types=1);

use Consentd\{Consentd, ConsentdError};

require 'vendor/autoload.php';

$consentd = new Consentd('http://127.0.0.1:7436');
$customer = 'customer-1001'; // the id of the new account

if (isset($_POST['recommendations'])) { // The person ticked the box.
    $form = bin2hex(random_bytes(8));
    file_put_contents("form-$form.json", json_encode($_POST)); // the proof

    try {
        $consentd->record($customer, 'granted', 'recommendations', [
            'notice_version' => 1, 'method' => 'web_form', 'source' => 'sign-up',
            'reference' => "forms/$form",
        ]);
    } catch (ConsentdError $error) { // The sign-up goes on, without this consent.
        error_log($error->getMessage());
    }
}

$isPersonal = $consentd->allowed($customer, 'recommendations');
?>
<!doctype html>
<title>Sign up</title>
<form method="post">
  <label><input type="checkbox" name="recommendations"> Choose products for me</label>
  <button>Sign up</button>
</form>
<p><?= $isPersonal ? 'Chosen for you: …' : 'Our bestsellers: …' ?></p>
