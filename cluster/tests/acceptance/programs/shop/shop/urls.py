from django.contrib import admin
from django.urls import path
from orders import views

urlpatterns = [path("admin/", admin.site.urls), path("", views.index), path("orders", views.create), path("checkout", views.checkout)]
